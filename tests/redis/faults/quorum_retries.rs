//! When a caller asks a quorum's masters again, and when it stops waiting for one.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{LockGuard, LockManager};
use tests::calls::patient;
use tests::fault::{Flow, Proxy};
use tests::masters::Masters;
use tests::server::manager_builder;
use tests::wire::Verb;
use tests::{timing, wire};

/// A short vote of such a manager is shorter than its lease, and it sends no heartbeat for 2 s.
async fn connect_waiter(masters: &Masters) -> LockManager {
    let builder = manager_builder(&masters.proxied_url()).lease(timing::long_lease());
    let builder = builder.heartbeat(Duration::from_secs(2));
    let locks = builder.wait(timing::long_wait()).build().unwrap();
    masters.connect(&locks).await;
    locks
}

/// Holds a lock on the first two of three masters. Nothing copies it to the third.
async fn hold_on_two(masters: &Masters, key: &str, lease: Duration) -> LockGuard {
    let holder = masters.manager();
    masters.connect(&holder).await;
    let guard = holder
        .lock(lockruntime::raw(key))
        .lease(lease)
        .watchdog(false)
        .acquire();
    let guard = guard.await.unwrap();
    for server in &masters.servers {
        let raw = server.raw();
        timing::until("it is held", timing::timeout(), || {
            raw.has(&wire::record(key))
        })
        .await;
    }
    masters.servers[2]
        .raw()
        .run::<()>(&["DEL", &wire::record(key)]);
    guard
}

/// Counts a waiter's attempts before its first heartbeat. One master is dead, one is free, and on
/// the other a rival has the lock for `lease`. No message wakes the waiter.
async fn count_attempts(key: &str, lease: Duration) -> usize {
    let masters = Masters::start(3);
    let locks = connect_waiter(&masters).await;
    masters.fail(0, &locks).await;
    masters.proxies.iter().for_each(Proxy::drop_messages);
    let monitor = masters.servers[2].monitor();
    let _guard = hold_on_two(&masters, key, lease).await;
    let mark = monitor.mark();
    let list_verbs = || -> Vec<_> {
        let seen = monitor.since(mark);
        let about_key = seen.iter().filter(|seen| seen.has(&wire::record(key)));
        about_key.filter_map(Verb::of_seen).collect()
    };
    let has_heartbeat = || list_verbs().contains(&Verb::Heartbeat);
    tokio::select! {
        ended = locks.lock(lockruntime::raw(key)).acquire() => panic!("{ended:?}"),
        _ = timing::until("it sends a heartbeat", timing::timeout(), has_heartbeat) => {}
    }
    let verbs = list_verbs().into_iter();
    let before = verbs.take_while(|verb| *verb != Verb::Heartbeat);
    before.filter(|verb| *verb == Verb::Acquire).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_retries_a_split_without_a_message() {
    // This is the lease of a short vote, four heartbeats.
    let attempts = count_attempts("boleto:retries-split", Duration::from_secs(8)).await;
    assert!(attempts > 2, "{attempts}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_does_not_chase_a_vote_beside_a_holder() {
    let attempts = count_attempts("boleto:chases-nothing", timing::long_lease()).await;
    assert!(attempts <= 2, "{attempts}");
}

/// Stops the thread that wakes a call, as an exit right after that call would.
struct Freeze {
    frozen: mpsc::Sender<()>,
    thaw: Mutex<mpsc::Receiver<()>>,
}

impl Wake for Freeze {
    fn wake(self: Arc<Self>) {
        // Both fail once the test has ended.
        self.frozen.send(()).unwrap_or_default();
        self.thaw.lock().unwrap().recv().unwrap_or_default();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_call_has_sent_its_returned_votes_before_its_process_can_exit() {
    const KEY: &str = "boleto:returned-before-exit";
    let masters = Masters::start(3);
    let locks = patient(manager_builder(&masters.url())).build().unwrap();
    masters.connect(&locks).await;
    let _guard = hold_on_two(&masters, KEY, timing::long_lease()).await;
    let monitor = masters.servers[2].monitor();
    let mark = monitor.mark();
    let (frozen, is_frozen) = mpsc::channel();
    let (thaw, thawed) = mpsc::channel();
    let waker = Waker::from(Arc::new(Freeze {
        frozen,
        thaw: Mutex::new(thawed),
    }));
    let mut call = pin!(locks.lock(KEY).try_acquire());
    // This is declared last, so that a failure thaws the thread before the call is dropped.
    let _thaw: mpsc::Sender<()> = thaw;
    if call
        .as_mut()
        .poll(&mut Context::from_waker(&waker))
        .is_pending()
    {
        is_frozen.recv_timeout(timing::timeout()).unwrap();
    }
    let is_returned = || wire::executed(&monitor.since(mark), Verb::Release) > 0;
    timing::block_until("the vote is returned", timing::timeout(), is_returned);
    assert!(!masters.servers[2].raw().has(&wire::record(KEY)));
}

/// The cleaner only takes a release over once its request has been given up. Without that, the
/// request would wait for a lease.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_to_a_silent_minority_is_given_up_after_its_timeout() {
    const KEY: &str = "boleto:given-up";
    let masters = Masters::start(3);
    let locks = patient(manager_builder(&masters.proxied_url()));
    let locks = locks.build().unwrap();
    masters.connect(&locks).await;
    let guard = locks.lock(KEY).try_acquire().await.unwrap();
    let monitor = masters.servers[2].monitor();
    let mark = monitor.mark();
    masters.proxies[2].flow(Flow::Pass, Flow::Hold);
    guard.release().await.unwrap();
    let is_repeated = || {
        let mut seen = monitor.since(mark);
        seen.retain(|seen| seen.has(&wire::record(KEY)));
        wire::executed(&seen, Verb::Release) > 1
    };
    timing::until("the cleaner has it", timing::timeout(), is_repeated).await;
}

/// A paused master reads every request, and the client library remembers each until its reply.
#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_never_answers_gets_no_more_requests_until_it_does() {
    let masters = Masters::start(3);
    let locks = connect_waiter(&masters).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&sent);
    masters.proxies[2].swallow_requests(move |request| {
        let mut arguments = request.arguments().into_iter();
        let is_vote = Verb::of(request) == Some(Verb::Acquire)
            && arguments.any(|argument| argument.contains("boleto:unanswered"));
        counted.fetch_add(usize::from(is_vote), Ordering::Relaxed);
        false
    });
    masters.proxies[2].flow(Flow::Pass, Flow::Hold);
    let call = async |number: usize| {
        let key = format!("boleto:unanswered:{number}");
        locks
            .lock(lockruntime::raw(&key))
            .run(async || {})
            .await
            .unwrap();
    };
    let call_many = || join_all((0..50).map(call));
    timing::until_async("50 calls send it no vote", async || {
        sent.store(0, Ordering::Relaxed);
        call_many().await;
        timing::pass(timing::moment()).await;
        sent.load(Ordering::Relaxed) == 0
    })
    .await;

    masters.proxies[2].heal();
    masters.proxies[0].refuse();
    call_many().await;
}
