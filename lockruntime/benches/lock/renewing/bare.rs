//! The baseline for renewals: a queue of locks sorted by due time, and one script call per 500 keys.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;

use super::held::{Times, report};

const BATCH: usize = 500;
const RENEW: &str = "
local kept = 0
for i, key in ipairs(KEYS) do
    if redis.call('GET', key) == ARGV[i + 1] then kept = kept + redis.call('PEXPIRE', key, ARGV[1]) end
end
return kept";

struct Lock {
    due: Instant,
    number: usize,
    key: Box<str>,
    owner: Box<str>,
}

pub(super) fn hold(locks: usize, lease: Duration, address: &str) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime can be made");
    let times = Arc::new(Times::new(locks, lease));
    let client = redis::Client::open(format!("redis://{address}"))
        .expect("the test server's address is valid");
    let mut connection = runtime
        .block_on(client.get_multiplexed_async_connection())
        .expect("the server runs");
    let before = tests::memory::resident().unwrap_or(0);
    let (ready, is_ready) = std::sync::mpsc::channel();
    let kept = Arc::clone(&times);
    let renewing = move || {
        runtime.block_on(async {
            let mut queue = take(locks, lease, &mut connection, &kept).await;
            ready.send(()).expect("the receiver waits");
            keep(&mut queue, lease, &mut connection, &kept).await;
        });
    };
    let thread = std::thread::Builder::new().name("renewing".to_owned());
    let thread = thread.spawn(renewing).expect("a thread can be started");
    is_ready.recv().expect("the locks can be acquired");
    report(locks, before, 0, &times);
    drop(thread);
    std::process::exit(0);
}

/// Acquires the locks in pipelines, which is faster than this crate. Their renewals are due closer together, so batches are fuller and cheaper.
async fn take(
    locks: usize,
    lease: Duration,
    connection: &mut MultiplexedConnection,
    times: &Times,
) -> VecDeque<Lock> {
    let mut queue = VecDeque::with_capacity(locks);
    for first in (0..locks).step_by(64) {
        let mut pipe = redis::pipe();
        for number in first..(first + 64).min(locks) {
            let key = format!("bench:held:{number}").into_boxed_str();
            let owner = format!("{:032x}", rand::random::<u128>()).into_boxed_str();
            pipe.cmd("SET")
                .arg(&*key)
                .arg(&*owner)
                .arg("NX")
                .arg("PX")
                .arg(millis(lease))
                .ignore();
            queue.push_back(Lock {
                due: Instant::now() + lease / 3,
                number,
                key,
                owner,
            });
            times.renewed(number);
        }
        pipe.query_async::<()>(connection)
            .await
            .expect("the server runs");
    }
    queue
}

async fn keep(
    queue: &mut VecDeque<Lock>,
    lease: Duration,
    connection: &mut MultiplexedConnection,
    times: &Times,
) {
    let script = redis::Script::new(RENEW);
    while let Some(first) = queue.front() {
        tokio::time::sleep_until(first.due.into()).await;
        let now = Instant::now();
        let due = queue
            .iter()
            .take(BATCH)
            .take_while(|lock| lock.due <= now)
            .count();
        let mut call = script.prepare_invoke();
        call.arg(millis(lease));
        for lock in queue.iter().take(due) {
            call.key(&*lock.key).arg(&*lock.owner);
        }
        let kept: usize = call
            .invoke_async(connection)
            .await
            .expect("the server runs");
        assert_eq!(kept, due, "none is lost");
        for _ in 0..due {
            if let Some(mut lock) = queue.pop_front() {
                times.renewed(lock.number);
                lock.due = now + lease / 3;
                queue.push_back(lock);
            }
        }
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).expect("a lease of seconds")
}
