//! Renamed leaders and jobs, in virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use lockruntime::testing::TestLocks;
use lockruntime::{FencingToken, LeaderTerm, LockManager};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep};

use super::Version::{self, Middle, Old};
use super::{DAY, Ending, Failure, MINUTE, SECOND, list_cases};

type Db = Arc<Feed>;

#[derive(Default)]
struct Feed {
    reader: Mutex<()>,
    terms: AtomicU32,
    overlaps: AtomicU32,
    fail: Notify,
}

async fn read_feed(db: Db, term: LeaderTerm, _token: FencingToken) -> Result<(), Failure> {
    let reader = db.reader.try_lock();
    db.terms.fetch_add(1, Ordering::SeqCst);
    db.overlaps
        .fetch_add(reader.is_err().into(), Ordering::SeqCst);
    tokio::select! {
        () = term.stop_requested() => Ok(()),
        () = db.fail.notified() => Err("the feed failed".into()),
    }
}

// Begin key_changes.md
async fn lead(locks: LockManager, db: Db, term: LeaderTerm) -> Result<(), Failure> {
    let old = tokio::select! {
        biased;
        () = term.stop_requested() => return Ok(()),
        old = locks.lock("leader:feed").endless().acquire() => old?,
    };
    tokio::select! {
        biased;
        _ = old.lost() => Err("the old key was lost".into()),
        // The term's own token can be older than that of the last old leader.
        outcome = read_feed(db, term, old.fencing_token()) => outcome,
    }
}
// End key_changes.md

async fn start(backend: &TestLocks, version: Version, db: &Db) -> TestLocks {
    let process = backend.another_process();
    let locks = process.manager().clone();
    let db = Arc::clone(db);
    let election = locks.leader(if version == Old {
        "leader:feed"
    } else {
        "leader:prices"
    });
    if version == Middle {
        tokio::spawn(election.run_term(move |term| lead(locks.clone(), db.clone(), term)));
    } else {
        tokio::spawn(
            election
                .run_term(move |term| read_feed(db.clone(), term.clone(), term.fencing_token())),
        );
    }
    sleep(MINUTE).await;
    process
}

#[tokio::test(start_paused = true)]
async fn a_neighboring_version_only_leads_after_the_leader_has_stopped() {
    for case @ (first, ending, second) in list_cases() {
        let backend = TestLocks::new();
        let db = Db::default();
        let leader = start(&backend, first, &db).await;
        let follower = start(&backend, second, &db).await;
        assert_eq!(db.terms.load(Ordering::SeqCst), 1, "{case:?}");
        match ending {
            Ending::Success => leader.manager().shutdown(MINUTE).await,
            Ending::Decline => db.fail.notify_one(),
            Ending::Timeout => leader.lose_replies(),
            Ending::Crash => leader.cut(),
        }
        sleep(MINUTE * 2).await;
        assert_eq!(db.terms.load(Ordering::SeqCst), 2, "{case:?}");
        assert_eq!(db.overlaps.load(Ordering::SeqCst), 0, "{case:?}");
        for process in [leader, follower] {
            process.manager().shutdown(SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_that_waits_for_the_old_key_does_not_delay_a_shutdown() {
    let backend = TestLocks::new();
    let db = Db::default();
    let _leader = start(&backend, Old, &db).await;
    let follower = start(&backend, Middle, &db).await;
    let signalled = Instant::now();
    follower.manager().shutdown(MINUTE).await;
    assert!(signalled.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_term_ends_when_it_only_loses_the_old_key() {
    let backend = TestLocks::new();
    let db = Db::default();
    let _leader = start(&backend, Middle, &db).await;
    backend.forget("leader:feed");
    let _rival = backend
        .manager()
        .lock("leader:feed")
        .acquire()
        .await
        .unwrap();
    sleep(MINUTE).await;
    assert!(db.reader.try_lock().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_holds_its_key_on_both_backends_hands_over_at_a_shutdown() {
    for is_rollback in [false, true] {
        let old = TestLocks::new();
        let new = TestLocks::new();
        let db = Db::default();
        let new_locks = new.manager().clone();
        let feed = Arc::clone(&db);
        let election = old.manager().leader("leader:feed");
        tokio::spawn(election.run_term(move |term| lead(new_locks.clone(), feed.clone(), term)));
        sleep(SECOND).await;
        let _follower = start(if is_rollback { &old } else { &new }, Old, &db).await;
        assert_eq!(db.terms.load(Ordering::SeqCst), 1);
        old.manager().shutdown(SECOND).await;
        new.manager().shutdown(SECOND).await;
        sleep(SECOND).await;
        assert_eq!(db.terms.load(Ordering::SeqCst), 2);
        assert_eq!(db.overlaps.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_new_key_or_period_runs_at_once() {
    let backend = TestLocks::new();
    for (key, period) in [("job:old", DAY), ("job:new", DAY), ("job:new", DAY * 2)] {
        let process = backend.another_process();
        let (sender, mut runs) = tokio::sync::mpsc::unbounded_channel();
        let job = process.manager().every(key, period).until_success();
        tokio::spawn(job.run(move |_| std::future::ready(sender.send(()))));
        sleep(SECOND).await;
        assert!(runs.try_recv().is_ok(), "{key} {period:?}");
        process.manager().shutdown(SECOND).await;
    }
}
