//! Leader election: one of three processes leads, and the others wait for their turn. Runs in virtual time.
//!
//! ```text
//! cargo run -p examples --example leader
//! ```
//!
//! The leader is the process that runs `lead`, until its shutdown. Anna leads first and loses her network. Bruno takes over, and is
//! shut down for an update. Carla follows at once, since Bruno released the lock.

mod background;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{FencingToken, LockManager, distributed_lock};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::background::{Failure, repeat};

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

/// One step of the leader's work. Each write carries the token, so that the database can reject a
/// former leader.
async fn read_feed(_token: FencingToken) -> Result<(), Failure> {
    sleep(Duration::from_secs(1)).await;
    Ok(())
}

/// Followers wait in this call.
#[distributed_lock(key = "leader:feed", lease = "10s", endless = true, guard = lock)]
async fn lead(locks: LockManager, name: &str, history: Arc<History>) -> Result<(), Failure> {
    history.add(format!("{name} leads"));
    let _leader = Leader(name, &history);
    while !locks.is_shutting_down() {
        // A leader that hangs would otherwise keep its lock forever.
        timeout(Duration::from_secs(10), read_feed(lock.fencing_token())).await??;
    }
    Ok(())
}

/// One process of the service, until it is shut down. In a real one, the signal is SIGTERM.
async fn process(
    name: &'static str,
    locks: &LockManager,
    signal: Instant,
    history: &Arc<History>,
) -> Result<(), Failure> {
    let worker = async {
        let attempt = |locks| lead(locks, name, Arc::clone(history));
        repeat(locks.clone(), Duration::from_secs(1), attempt).await;
        Ok(())
    };
    let budget = Duration::from_secs(20);
    locks
        .serve(sleep_until(signal), budget, |_stop| worker)
        .await
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Failure> {
    let anna = TestLocks::new();
    let (bruno, carla) = (anna.another_process(), anna.another_process());
    let start = Instant::now();
    let lines = Mutex::default();
    let history = Arc::new(History { start, lines });
    let at = |seconds| start + Duration::from_secs(seconds);
    let outcomes = tokio::join!(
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
    outcomes.0.and(outcomes.1).and(outcomes.2)?;
    let lines = history
        .lines
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone();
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
