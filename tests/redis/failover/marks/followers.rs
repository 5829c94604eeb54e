//! A master with two replicas, of which one is far away, too slow or dead.

use tests::fault::{Fault, Link};
use tests::{RedisServer, logs, timing};

use super::{Bank, DAY, OnInterrupted, checked, marks};

/// A master with a near replica, and a far one behind a link.
struct Site {
    master: RedisServer,
    _near: RedisServer,
    far: RedisServer,
    link: Link,
}

impl Site {
    async fn start() -> Self {
        let (master, near) = RedisServer::start_replicated();
        let link = Link::to(master.port()).await;
        let far = RedisServer::start_replica_of(link.port());
        master.await_replicas(2);
        Self {
            master,
            _near: near,
            far,
            link,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_farthest_replica_in_sync_has_each_mark_before_its_function_starts() {
    let site = Site::start().await;
    site.link.start(Fault::Slow(0.3, 600.0));
    let locks = checked(&site.master.url()).build().unwrap();
    let raw = site.far.raw();
    for key in ["first", "second", "third"] {
        let call = locks
            .lock(key)
            .once(DAY)
            .on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ));
        let done = call.run(async || Ok::<_, ()>(raw.has(&marks(key)))).await;
        assert!(done.unwrap().unwrap().value, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_too_slow_is_left_behind_and_the_log_says_so_once() {
    let site = Site::start().await;
    let locks = checked(&site.master.url()).build().unwrap();
    site.link.start(Fault::Slow(3.0, 600.0));
    // The replica seems silent until its first delayed reply has arrived.
    timing::pass(std::time::Duration::from_secs(3)).await;
    let bank = Bank::default();
    for number in 0..5 {
        bank.pay(&locks, &format!("slow:{number}")).await.unwrap();
    }
    let mut warnings = logs::warnings_about(&[&site.master.address()]);
    warnings.retain(|line| line.contains("leave the slow ones behind"));
    assert_eq!(warnings.len(), 1);
}

/// A reject call doesn't last for a whole wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_process_spends_no_whole_wait_on_a_replica_that_has_died() {
    let mut site = Site::start().await;
    let locks = checked(&site.master.url()).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "early").await.unwrap();
    site.far.kill();
    timing::pass(std::time::Duration::from_secs(3)).await;
    let monitor = site.master.monitor();
    let start = monitor.mark();
    bank.pay(&locks, "late").await.unwrap();
    let mut waits = monitor.since(start);
    waits.retain(|seen| seen.name().eq_ignore_ascii_case("wait") && seen.words[1] == "2");
    assert!(matches!(&waits[..], [only] if only.has("250")), "{waits:?}");
}
