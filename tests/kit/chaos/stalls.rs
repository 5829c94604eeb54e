//! Finds the times in which a busy machine slowed a run down.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::now;
use crate::timing;

/// Sends a request, and returns whether it got a reply.
pub type Probe = Box<dyn FnMut() -> bool + Send>;

/// Watches for a short time, and returns when a stall began and ended, if there was one.
pub type Look = Box<dyn FnMut() -> Option<(u64, u64)> + Send>;

/// The longest time from one reply to the next, in nanoseconds, unless the machine is too busy.
const SLOW: u64 = 40_000_000;

const WINDOW: Duration = Duration::from_millis(100);
/// The longest time that a thread waits for a processor within a window, in nanoseconds, unless the machine is too busy.
const STARVED: u64 = 25_000_000;

/// A probe of the Redis at `address`.
pub fn ping(address: String) -> Probe {
    let mut open = None;
    Box::new(move || {
        open = (open.take()).or_else(|| TcpStream::connect(&address).ok().map(BufReader::new));
        // the rest of a long reply, such as that of a server that loads its data, would pass for the next reply
        open.take_if(|reader| {
            reader.get_mut().write_all(b"PING\r\n").is_err()
                || !matches!(reader.read_line(&mut String::new()), Ok(1..))
        });
        open.is_some()
    })
}

/// Finds the times in which a server replies slowly.
pub fn slow_replies(mut probe: Probe) -> Look {
    let mut last = now();
    Box::new(move || {
        timing::block(Duration::from_millis(10));
        // a server that is paused replies when it continues
        let this = probe().then(now)?;
        let from = std::mem::replace(&mut last, this);
        (this - from > SLOW).then_some((from, this))
    })
}

/// Finds the times in which a thread of this process, or of one that it started, waits for a processor. Only Linux tells that.
///
/// A request passes several threads, and their delays add up. A probe doesn't see them all, because the scheduler prefers threads that
/// hardly compute.
pub fn starved_threads() -> Look {
    let (mut last, mut before) = (now(), HashMap::new());
    Box::new(move || {
        timing::block(WINDOW);
        let mut waits = HashMap::new();
        read_waits(Path::new("/proc/self"), &mut waits);
        let longest = (waits.iter())
            .filter_map(|(thread, wait)| wait.checked_sub(*before.get(thread)?))
            .max();
        before = waits;
        let from = std::mem::replace(&mut last, now());
        // Linux counts a wait when it ends
        (longest.filter(|wait| *wait > STARVED)).map(|wait| (from.saturating_sub(wait), last))
    })
}

/// For each thread of a process and of its descendants, how many nanoseconds it has waited for a processor.
fn read_waits(process: &Path, waits: &mut HashMap<PathBuf, u64>) {
    let threads = std::fs::read_dir(process.join("task"));
    for thread in threads.into_iter().flatten().flatten() {
        let read = |name| std::fs::read_to_string(thread.path().join(name)).unwrap_or_default();
        if let Some(Ok(wait)) = read("schedstat").split(' ').nth(1).map(str::parse) {
            waits.insert(thread.path(), wait);
        }
        for child in read("children").split_whitespace() {
            read_waits(&Path::new("/proc").join(child), waits);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_rest_of_a_long_reply_is_not_the_next_reply() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut probe = ping(listener.local_addr().unwrap().to_string());
        let server = std::thread::spawn(move || {
            let mut client = BufReader::new(listener.accept().unwrap().0);
            client.read_line(&mut String::new()).unwrap();
            let reply = b"-LOADING Redis is loading the dataset in memory\r\n";
            client.get_mut().write_all(reply).unwrap();
            client.read_line(&mut String::new()).unwrap();
        });
        assert!(probe());
        assert!(!probe(), "the second request got no reply");
        server.join().unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn more_busy_threads_than_processors_are_starved() {
        use std::sync::atomic::{AtomicBool, Ordering};

        let (mut look, stop) = (starved_threads(), AtomicBool::new(false));
        let found = std::thread::scope(|scope| {
            for _ in 0..std::thread::available_parallelism().unwrap().get() * 3 {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let found = (0..100).find_map(|_| look());
            stop.store(true, Ordering::Relaxed);
            found
        });
        assert!(found.is_some_and(|(from, to)| from + STARVED < to));
    }
}
