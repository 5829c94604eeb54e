//! A program with the names of the first release.
#![expect(deprecated, reason = "that is what this file tests")]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::backend::memory::MemoryBackend;
use lockruntime::backend::{
    Answer, Ask, Asked, Backend, BackendError, BoxFuture, Capabilities, Direct, HandOver,
    HeartbeatReply, HeartbeatRequest, Point, Pulse, Release, Released, Renew, Renewals, Replies,
    Snapshot, Standing, State, Survey, Wakeups, Withdraw, Withdrawn,
};
use lockruntime::testing::TestLocks;
use lockruntime::{Hold, LockManager, LossReason};
use tests::{RedisServer, timing};

#[tokio::test]
async fn a_guard_has_a_hold_that_is_given_back() {
    let locks = LockManager::memory();
    let guard = locks.lock("k").acquire().await.unwrap();
    let hold: Hold = guard.hold();
    assert_eq!(hold.fencing_token(), guard.fencing_token());
    guard.release().await.unwrap();
    assert!(matches!(hold.lost().await, LossReason::GivenBack));
    assert_eq!(LossReason::KeeperEnded, LossReason::WatchdogEnded);
}

#[test]
fn a_grace_has_the_range_that_it_had() {
    let build = |grace| LockManager::builder().url("memory://").grace(grace).build();
    assert!(build(Duration::from_millis(99)).is_err());
    assert!(build(Duration::from_millis(100)).is_ok());
    assert!(build(Duration::from_secs(600)).is_ok());
}

#[tokio::test]
async fn a_server_is_surveyed_and_a_lock_has_a_standing_and_a_pulse() {
    let server = RedisServer::start();
    let locks = server.manager_builder().lease(timing::long_lease());
    let locks = locks.build().unwrap();
    let surveys: Vec<Survey> = locks.survey().await.unwrap();
    assert!(surveys[0].address.contains(&server.address()));
    let is_good = |point: &Point| point.state == State::Good && !point.says.is_empty();
    assert!(surveys[0].points.iter().any(is_good), "{surveys:?}");

    let _guard = locks.lock("k").acquire().await.unwrap();
    let listed = locks.list("k").await.unwrap().locks;
    let Standing::Held(held) = &listed[0].state else {
        panic!("{listed:?}");
    };
    assert_eq!(held.pulse(), Pulse::Renewed);
}

#[tokio::test(start_paused = true)]
async fn test_locks_lose_answers_and_wakeups_and_are_mended() {
    let locks = TestLocks::new();
    locks.lose_answers();
    assert!(locks.manager().lock("a").try_acquire().await.is_err());
    locks.mend();
    let guard = locks.manager().lock("b").try_acquire().await.unwrap();

    let other = locks.another_process();
    other.lose_wakeups();
    let release = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        guard.release().await.unwrap();
        tokio::time::Instant::now()
    };
    let (next, released) = tokio::join!(other.manager().lock("b").acquire(), release);
    assert!(next.is_ok());
    // it has waited for its heartbeat
    assert!(released.elapsed() > Duration::from_millis(100));
}

/// A backend whose signatures have the old types. It notes the name of each ticket that joins or leaves a queue.
#[derive(Debug, Default)]
struct Noting {
    inner: MemoryBackend,
    members: Arc<Mutex<Vec<String>>>,
}

impl Backend for Noting {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn run(&self, channel: &str, wakeups: Wakeups) -> BoxFuture<()> {
        self.inner.run(channel, wakeups)
    }

    fn acquire(&self, ask: Ask) -> BoxFuture<Asked> {
        let (members, member) = (Arc::clone(&self.members), ask.member());
        let asked = self.inner.acquire(ask);
        Box::pin(async move {
            let asked = asked.await;
            if let Ok(Answer::Queued { .. }) = asked.outcome {
                members.lock().expect("no panic").push(member);
            }
            asked
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.inner.heartbeat(batch, replies)
    }

    fn renew(&self, batch: Vec<Renew>, renewals: Renewals) -> BoxFuture<()> {
        self.inner.renew(batch, renewals)
    }

    fn release(&self, release: Release) -> BoxFuture<Result<Released, BackendError>> {
        self.inner.release(release)
    }

    fn withdraw(&self, withdraw: Withdraw) -> BoxFuture<Result<Withdrawn, BackendError>> {
        let mut members = self.members.lock().expect("no panic");
        members.push(withdraw.member());
        self.inner.withdraw(withdraw)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.inner.snapshot(record)
    }

    fn caller_connections(&self) -> Option<Direct> {
        None
    }
}

#[tokio::test]
async fn a_backend_can_use_the_old_types() {
    let backend = Noting::default();
    let members = Arc::clone(&backend.members);
    let locks = LockManager::builder().backend(backend).build().unwrap();
    let _guard = locks.lock("k").acquire().await.unwrap();
    let noted = async |count| {
        let reached = || members.lock().unwrap().len() >= count;
        timing::until("the backend is asked", timing::timeout(), reached).await;
    };
    tokio::select! {
        _ = locks.lock("k").acquire() => panic!("the lock is held"),
        () = noted(1) => {}
    }
    noted(2).await;
    let members = members.lock().unwrap();
    assert_eq!(members[0], members[1]);

    let _: fn(&Wakeups, HandOver) = Wakeups::handed_over;
    assert_eq!(Released::Passed, Released::HandedOff);
}
