//! One instance of a service, with this crate's lock or with a hand-written one.

use std::time::Duration;

use lockruntime::LockManager;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use crate::contender::{annotated, manager};

const DELETE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end";
const STORE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then \
                     redis.call('SET', KEYS[1], 'done', 'EX', 86400) end";
/// How often the hand-written lock asks for a key that is taken.
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Lock {
    Ours,
    /// `SET NX PX` on one connection. It waits for each reply as long as it takes, so it never
    /// repeats a request. It has no queue, renewal or fencing token.
    ByHand,
}

#[derive(Clone)]
pub(super) enum Instance {
    Ours(LockManager),
    ByHand(MultiplexedConnection),
}

impl Instance {
    pub(super) async fn start(lock: Lock, address: &str) -> Self {
        if lock == Lock::Ours {
            return Self::Ours(manager(address));
        }
        let client = redis::Client::open(format!("redis://{address}"));
        let client = client.expect("the proxy's address is valid");
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        Self::ByHand(connection.await.expect("the server runs"))
    }

    /// Does `work` under the lock of `key`, and returns whether the call succeeded.
    pub(super) async fn call(self, key: String, work: Duration, once: bool) -> bool {
        let work = async {
            tokio::time::sleep(work).await;
            Ok::<(), ()>(())
        };
        match self {
            Self::Ours(locks) if once => {
                let request = locks
                    .lock(lockruntime::raw(&key))
                    .once(Duration::from_secs(86_400))
                    .on_interrupted(lockruntime::OnInterrupted::Run);
                request.run(|| work).await.is_ok()
            }
            Self::Ours(locks) => annotated(&locks, &key, work).await.is_ok(),
            Self::ByHand(redis) => call_by_hand(redis, &key, work, once).await.is_ok(),
        }
    }
}

async fn call_by_hand(
    mut redis: MultiplexedConnection,
    key: &str,
    work: impl Future,
    once: bool,
) -> redis::RedisResult<()> {
    let owner = format!("{:032x}", rand::random::<u128>());
    let mut acquire = redis::cmd("SET");
    acquire.arg(&[key, &owner, "NX", "GET", "PX", "30000"]);
    while let Some(value) = acquire.query_async::<Option<String>>(&mut redis).await? {
        if value == "done" {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
    work.await;
    let script = if once { STORE } else { DELETE };
    let mut release = redis::cmd("EVAL");
    release.arg(&[script, "1", key, &owner]);
    release.query_async(&mut redis).await
}
