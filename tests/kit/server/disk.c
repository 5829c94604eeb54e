/* Writes into FILE.synced how much of an append-only file a finished fsync has covered. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_and_note(long call, int fd) {
    char link[64], path[4096] = {0};
    struct stat file;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    /* The size comes first, because what is written during the fsync may not be covered. */
    int is_log = fstat(fd, &file) == 0 && S_ISREG(file.st_mode)
        && readlink(link, path, sizeof path - 16) > 0 && strstr(path, "appendonly.aof");
    int result = syscall(call, fd);
    if (is_log && result == 0) {
        /* The note's own size is the number, so a kill can't leave half of it. */
        FILE *note = fopen(strcat(path, ".synced"), "a");
        if (!note || ftruncate(fileno(note), file.st_size) != 0) abort();
        fclose(note);
    }
    return result;
}

int fsync(int fd) { return sync_and_note(SYS_fsync, fd); }
int fdatasync(int fd) { return sync_and_note(SYS_fdatasync, fd); }
