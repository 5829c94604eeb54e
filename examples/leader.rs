//! Leader election: one of three processes leads, and the others wait for their turn. Runs in virtual time.
//!
//! ```text
//! cargo run -p examples --example leader
//! ```
//!
//! The leader is the process that runs `lead`, a locked function that doesn't end. Anna leads first and loses her network. Bruno takes over, and is
//! shut down for an update. Carla follows at once, since Bruno released the lock.

use std::convert::Infallible;
use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::time::{Instant, sleep, sleep_until};

/// Who began or ended to lead, and when.
struct History {
    start: Instant,
    lines: Mutex<Vec<(Duration, String)>>,
}

impl History {
    fn add(&self, line: String) {
        let now = self.start.elapsed();
        say(now, &line);
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push((now, line));
    }
}

/// Adds a line when the leader's locals are dropped.
struct Leader<'a>(&'a str, &'a History);

impl Drop for Leader<'_> {
    fn drop(&mut self) {
        self.1.add(format!("{} ends", self.0));
    }
}

/// Followers wait in this call. It returns only with an error.
#[distributed_lock(key = "leader:<group>", lease = "10s", guard = lock)]
async fn lead(group: &str, name: &str, history: &History) -> Result<Infallible, LockError> {
    history.add(format!("{name} leads"));
    let _leader = Leader(name, history);
    loop {
        // the leader's work; each write carries the token, so that the database can reject a former leader
        let _token = lock.fencing_token();
        sleep(Duration::from_secs(1)).await;
    }
}

/// One process of the service, until it is shut down. In a real one, `stop` is SIGTERM.
async fn process(name: &str, locks: &LockManager, stop: Instant, history: &History) {
    let candidate = async {
        loop {
            let Err(error) = lead("reports", name, history).await;
            say(history.start.elapsed(), &format!("{name} gets: {error}"));
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = locks.scope(candidate) => {}
        // drops the call: the function ends, and then its lock is released
        () = sleep_until(stop) => {}
    }
    // waits until the release is confirmed
    locks.shutdown(Duration::from_secs(5)).await;
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let anna = TestLocks::new();
    let (bruno, carla) = (anna.another_process(), anna.another_process());
    let start = Instant::now();
    let lines = Mutex::default();
    let history = History { start, lines };
    let at = |seconds| start + Duration::from_secs(seconds);
    tokio::join!(
        process("Anna", anna.manager(), at(60), &history),
        process("Bruno", bruno.manager(), at(30), &history),
        process("Carla", carla.manager(), at(45), &history),
        async {
            sleep_until(at(5)).await;
            say(start.elapsed(), "Anna's network is cut");
            anna.cut();
            sleep_until(at(20)).await;
            say(start.elapsed(), "Anna's network works again");
            anna.heal();
        }
    );
    let lines = history.lines.into_inner()?;
    let (times, lines): (Vec<_>, Vec<_>) = lines.into_iter().unzip();
    let leaders = ["Anna", "Bruno", "Carla", "Anna"];
    let expected = leaders.map(|name| [format!("{name} leads"), format!("{name} ends")]);
    if lines != expected.concat() {
        return Err(format!("one must lead after the other, but: {lines:?}").into());
    }
    // Bruno ends, Carla leads
    if let [_, _, _, ends, leads, ..] = times[..]
        && leads - ends > Duration::from_secs(1)
    {
        return Err("after a shutdown, the next one must lead at once".into());
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn say(time: Duration, line: &str) {
    println!("{:>7.3} s  {line}", time.as_secs_f64());
}
