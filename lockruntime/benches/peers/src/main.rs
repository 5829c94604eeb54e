//! Other crates' locks, for the benchmark `lock`. This is a separate workspace, because the peers would enable other features of the
//! crate `redis` than `lockruntime` does.

#[path = "../../work/mod.rs"]
mod work;

mod async_redis_lock;
mod rs_lock;

use std::time::Duration;

use work::{Answer, Locks, Plan, Program};

/// The same lease as `lockruntime` uses.
const LEASE: Duration = Duration::from_secs(30);
/// The retry interval of the tuned peers.
const PAUSE: Duration = Duration::from_millis(1);

enum Peer {
    RsLock(rs_lock::RsLock),
    AsyncRedisLock(async_redis_lock::AsyncRedisLock),
}

impl Program for Peer {
    type Locks = Self;

    async fn connect(who: &str, address: &str) -> Self {
        match who {
            "rslock" => Self::RsLock(rs_lock::RsLock::new(address, LEASE, None)),
            "rslock, tuned" => Self::RsLock(rs_lock::RsLock::new(address, LEASE, Some(PAUSE))),
            "async-redis-lock" => {
                let locks = async_redis_lock::AsyncRedisLock::new(address, LEASE, None);
                Self::AsyncRedisLock(locks.await)
            }
            "async-redis-lock, tuned" => {
                let locks = async_redis_lock::AsyncRedisLock::new(address, LEASE, Some(PAUSE));
                Self::AsyncRedisLock(locks.await)
            }
            _ => panic!("unknown contender {who}"),
        }
    }

    fn end(who: &str, plan: Plan<'_>) -> Answer {
        match who {
            "rslock" => work::end::<rs_lock::RsLock>(plan),
            "async-redis-lock" => work::end::<async_redis_lock::AsyncRedisLock>(plan),
            _ => panic!("unknown contender {who}"),
        }
    }
}

impl Locks for Peer {
    async fn locked(
        &self,
        key: &str,
        entered: impl FnOnce() + Send,
        leaving: impl FnOnce() + Send,
    ) {
        use work::GuardLock;

        match self {
            Self::RsLock(locks) => {
                let guard = locks.acquire(key).await;
                entered();
                leaving();
                locks.release(guard).await;
            }
            Self::AsyncRedisLock(locks) => {
                let guard = locks.acquire(key).await;
                entered();
                leaving();
                locks.release(guard).await;
            }
        }
    }
}

fn main() {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let builder = builder.worker_threads(2).enable_all();
    work::serve::<Peer>(&builder.build().expect("a runtime can be made"));
}
