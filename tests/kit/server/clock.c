/* Gives one process a wall clock of its own: the machine's plus the milliseconds that stand in the file named by SKEW_FILE, read
   at every call. The monotonic clock stays as it is. The file named by JUMP_FILE can set the clock back at one exact reading, or
   make each reading slow. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { OVER, AWAITS_FIRST_WORD, AWAITS_SECOND_WORD, COUNTS };

/* When the server has received both words, it counts `readings` down, until it waits for more requests. At 0, the clock goes back by
   `length_ms`. Each reading sleeps for `pause_us`. `clock.rs` has the offsets of these fields. */
static volatile struct {
  long long stage, readings, length_ms;
  char words[2][256];
  long long behind_ms, pause_us;
} unplanned, *jump = &unplanned;

__attribute__((constructor)) static void map_jump(void) {
  const char *path = getenv("JUMP_FILE");
  int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
  if (file < 0) return;
  jump = mmap(0, sizeof *jump, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  close(file);
}

ssize_t read(int file, void *bytes, size_t most) {
  ssize_t length = syscall(SYS_read, file, bytes, most);
  while (length > 0 && (jump->stage == AWAITS_FIRST_WORD || jump->stage == AWAITS_SECOND_WORD)) {
    const char *word = (const char *)jump->words[jump->stage - AWAITS_FIRST_WORD];
    if (!memmem(bytes, length, word, strlen(word))) break;
    jump->stage++;
  }
  return length;
}

int epoll_wait(int file, struct epoll_event *events, int most, int timeout) {
  if (jump->stage == COUNTS) jump->stage = OVER;
  return epoll_pwait(file, events, most, timeout, 0);
}

static long long skew_ms(void) {
  static int file = -2;
  char text[32];
  if (file == -2) {
    const char *path = getenv("SKEW_FILE");
    file = path ? (int)syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC) : -1;
  }
  if (file < 0) return 0;
  long length = syscall(SYS_pread64, file, text, sizeof text - 1, 0);
  if (length <= 0) return 0;
  text[length] = 0;
  return atoll(text);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  if (jump->pause_us && clock == CLOCK_REALTIME) usleep(jump->pause_us);
  long result = syscall(SYS_clock_gettime, clock, time);
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
    if (jump->stage == COUNTS && --jump->readings == 0) jump->behind_ms += jump->length_ms;
    long long nanos = (long long)time->tv_sec * 1000000000LL + time->tv_nsec + (skew_ms() - jump->behind_ms) * 1000000LL;
    time->tv_sec = nanos / 1000000000LL;
    time->tv_nsec = nanos % 1000000000LL;
  }
  return (int)result;
}

int gettimeofday(struct timeval *time, void *zone) {
  struct timespec now;
  (void)zone;
  clock_gettime(CLOCK_REALTIME, &now);
  time->tv_sec = now.tv_sec;
  time->tv_usec = now.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *out) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (out) *out = now.tv_sec;
  return now.tv_sec;
}
