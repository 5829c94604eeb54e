//! The hook, event by event.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockruntime::{Event, LockError, LockManager, LockManagerBuilder, OnLost, distributed_lock};
use tests::calls::patient;
use tests::{RedisServer, logs, timing, wire};

/// The names of a manager's events, in order, with what matters of some of them.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<String>>>);

impl Events {
    fn listen(&self, builder: LockManagerBuilder) -> LockManager {
        let list = Arc::clone(&self.0);
        let locks = builder.on_event(move |event| list.lock().unwrap().push(word(event)));
        locks.build().unwrap()
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    async fn soon(&self, word: &str) {
        timing::until(word, timing::timeout(), || {
            self.all().iter().any(|event| event == word)
        })
        .await;
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the names of the others are enough"
)]
fn word(event: &Event<'_>) -> String {
    match event {
        Event::Waiting { rank, joined, .. } => format!("Waiting {rank} {joined}"),
        Event::Released { dropped, .. } => format!("Released {dropped}"),
        Event::Lost { runs_on, .. } => format!("Lost {runs_on}"),
        Event::Backend { failure, .. } => format!("Backend {}", failure.is_none()),
        // the variant's name
        _ => format!("{event:?}")
            .split([' ', '{'])
            .next()
            .unwrap()
            .to_owned(),
    }
}

fn memory() -> LockManagerBuilder {
    logs::listen();
    LockManager::builder()
        .url("memory://")
        .heartbeat(timing::heartbeat())
        .presence_timeout(timing::presence())
        .claim_timeout(timing::presence())
}

#[tokio::test]
async fn a_call_emits_events_from_its_grant_to_its_release() {
    let events = Events::default();
    let locks = events.listen(memory());
    locks
        .lock("a")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(events.all(), ["Acquired", "Released false"]);
    drop(locks.lock("a").acquire().await.unwrap());
    events.soon("Released true").await;
}

#[tokio::test]
async fn a_replay_is_an_event() {
    let events = Events::default();
    let locks = events.listen(memory());
    for _ in 0..2 {
        let once = locks
            .lock("a")
            .once(timing::lease())
            .on_interrupted(lockruntime::OnInterrupted::Run);
        once.run(async || Ok::<_, u8>(1)).await.unwrap().unwrap();
    }
    assert_eq!(events.all(), ["Acquired", "Released false", "Replayed"]);
}

#[tokio::test]
async fn contention_emits_events() {
    let events = Events::default();
    let locks = events.listen(memory());
    let guard = locks.lock("a").acquire().await.unwrap();
    locks.lock("a").try_acquire().await.unwrap_err();
    locks
        .lock("a")
        .wait(timing::millis(30))
        .acquire()
        .await
        .unwrap_err();
    events.soon("Withdrawn").await;
    // the caller and the watchdog, which withdraws the ticket, report the end each at its own time
    let mut all = events.all();
    all[3..].sort();
    let words = [
        "Acquired",
        "Busy",
        "Waiting 0 true",
        "WaitTimedOut",
        "Withdrawn",
    ];
    assert_eq!(all, words);
    // two wait: the second one emits its position, and again when it moves up
    let (one, two) = (locks.lock("a").acquire(), locks.lock("a").acquire());
    let release = async {
        events.soon("Waiting 1 true").await;
        guard.release().await.unwrap();
    };
    let one = async { one.await.unwrap().release().await.unwrap() };
    let two = async { two.await.unwrap().release().await.unwrap() };
    timing::soon("both enter", async { tokio::join!(one, two, release) }).await;
    // a waiter whose call goes away is withdrawn
    let guard = locks.lock("b").acquire().await.unwrap();
    let withdrawn = |events: &Events| {
        events
            .all()
            .iter()
            .filter(|word| *word == "Withdrawn")
            .count()
    };
    let before = withdrawn(&events);
    let gone = tokio::time::timeout(timing::millis(30), locks.lock("b").acquire()).await;
    gone.unwrap_err();
    timing::until("it is withdrawn", timing::timeout(), || {
        withdrawn(&events) > before
    })
    .await;
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_loss_that_the_release_finds_is_a_warning_like_any_other() {
    logs::listen();
    let process = lockruntime::testing::TestLocks::new();
    let call = process.manager().lock("events:unnoticed");
    call.run(async || process.forget_all()).await.unwrap();
    let warnings = || logs::warnings_about(&["events:unnoticed"]);
    timing::until("it warns", timing::timeout(), || !warnings().is_empty()).await;
    let words = ["lock lost", "its release found it gone"];
    assert!(matches!(&warnings()[..], [line] if words.iter().all(|it| line.contains(it))));
}

#[tokio::test]
async fn losses_caps_and_outages_emit_events() {
    let events = Events::default();
    let mut server = RedisServer::start();
    let locks = events.listen(server.manager_builder());
    let raw = server.raw();
    for (on_lost, word) in [
        (OnLost::Cancel, "Lost false"),
        (OnLost::Continue, "Lost true"),
    ] {
        let call = locks.lock("events:lost").on_lost(on_lost).run(async || {
            raw.run::<()>(&["DEL", &wire::record("events:lost")]);
            events.soon(word).await;
            // the loss may have come during this poll, and a function is only stopped before its next one
            tokio::task::yield_now().await;
        });
        assert_eq!(
            timing::soon("it ends", call).await.is_err(),
            on_lost == OnLost::Cancel
        );
    }
    let lines = logs::warnings_about(&["events:lost"]);
    assert_eq!(lines.len(), 2, "{lines:?}");
    // a guard stops nothing, and its loss is logged with the same message
    assert!(
        lines[0].contains("lock lost") && !lines[0].contains("body"),
        "{lines:?}"
    );
    assert!(
        lines[1].contains("keeps running") && !lines[1].contains("stopped"),
        "{lines:?}"
    );

    let cap = timing::millis(20);
    locks
        .lock("a")
        .max_hold(cap)
        .run(std::future::pending::<()>)
        .await
        .unwrap_err();
    assert!(
        events.all().contains(&"CapReached".to_owned()),
        "{:?}",
        events.all()
    );

    let guard = locks.lock("a").acquire().await.unwrap();
    events.soon("Renewed").await;
    server.kill();
    events.soon("RenewalFailed").await;
    events.soon("Backend false").await;
    drop(guard);
    events.soon("ReleaseFailed").await;
    server.restart();
    timing::until("the recovery is reported", timing::timeout(), || {
        events
            .all()
            .iter()
            .filter(|word| *word == "Backend true")
            .count()
            == 2
    })
    .await;
}

#[tokio::test]
async fn what_is_stuck_is_reported_once() {
    let events = Events::default();
    let after = timing::millis(40);
    let locks = events.listen(memory().warn_after(after).warn_queue(1));
    let guard = locks.lock("events:stuck").acquire().await.unwrap();
    let (one, two) = (
        locks.lock("events:stuck").acquire(),
        locks.lock("events:stuck").acquire(),
    );
    let observe = async {
        for word in ["StuckHold", "StuckWait", "LongQueue"] {
            events.soon(word).await;
            // the loss may have come during this poll, and a function is only stopped before its next one
            tokio::task::yield_now().await;
        }
        // time for more of it
        timing::pass(after * 3).await;
        guard.release().await.unwrap();
    };
    let one = async { one.await.unwrap().release().await.unwrap() };
    let two = async { two.await.unwrap().release().await.unwrap() };
    timing::soon("all are through", async { tokio::join!(one, two, observe) }).await;
    let count = |word: &str| events.all().iter().filter(|event| *event == word).count();
    assert_eq!(
        (count("StuckHold"), count("StuckWait"), count("LongQueue")),
        (1, 2, 1),
        "{:?}",
        events.all()
    );
    assert_eq!(logs::warnings_about(&["events:stuck"]).len(), 4);
}

/// Whatever a hook does, in a caller's task or in the watchdog's thread, the lock still works.
#[tokio::test]
async fn a_hook_that_panics_harms_no_lock() {
    let server = RedisServer::start();
    let locks = server
        .manager_builder()
        .on_event(|_| panic!("the hook's own affair"))
        .build()
        .unwrap();
    let guard = locks.lock("a").acquire().await.unwrap();
    // two renewals at least
    timing::pass(timing::lease()).await;
    assert!(guard.is_held());
    guard.release().await.unwrap();
    locks.lock("a").run(async || {}).await.unwrap();
    locks.shutdown(Duration::from_secs(1)).await;
    assert_eq!(logs::panics(), Vec::<String>::new());
}

/// A refused release returns at once, and logs its reason. The message for a guard that reaches its
/// cap doesn't mention a function.
#[tokio::test]
async fn a_refused_release_and_a_guard_at_its_cap() {
    let server = RedisServer::start();
    let locks = patient(server.manager_builder()).release_timeout(timing::timeout() * 2);
    let (locks, raw) = (locks.build().unwrap(), server.raw());
    let guard = locks.lock("events:refused").acquire().await.unwrap();
    let queue = wire::queue("events:refused");
    raw.run::<()>(&["SET", &queue, "something else"]);
    let released = timing::soon("it is refused", guard.release()).await;
    released.unwrap();
    timing::until("its reason is logged", timing::timeout(), || {
        let lines = logs::notices_about("events:refused");
        lines.concat().contains("isn't a lock")
    })
    .await;
    raw.run::<()>(&["DEL", &queue]);
    let cap = timing::millis(20);
    let guard = locks
        .lock("events:cap")
        .max_hold(cap)
        .acquire()
        .await
        .unwrap();
    guard.lost().await;
    let error = format!("{:#}", guard.release().await.unwrap_err());
    assert!(!error.contains("stopped"), "{error}");
}

#[tokio::test]
async fn the_warning_of_a_cancelled_once_function_names_a_lost_outer_lock() {
    #[distributed_lock(key = "events:inner", once = "1h", on_interrupted = "run", manager = locks, ignore(server))]
    #[distributed_lock(key = "events:outer", manager = locks)]
    async fn pay(locks: &LockManager, server: &RedisServer) -> Result<(), LockError> {
        server
            .raw()
            .run::<()>(&["DEL", &wire::record("events:outer")]);
        std::future::pending().await
    }

    let server = RedisServer::start();
    let locks = server.manager();
    let outcome = timing::soon("it is stopped", pay(&locks, &server)).await;
    assert!(outcome.unwrap_err().is_lost());
    let warnings = logs::warnings_about(&["events:inner"]).concat();
    assert!(warnings.contains("an outer lock was lost"), "{warnings}");
}
