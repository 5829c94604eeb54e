//! A term and a flag that record when they lead, for `deploys/elections.rs`.

use std::time::UNIX_EPOCH;

use lockruntime::{FencingToken, LeaderRequest, LeaderTerm, LockManager};
use tests::timing;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::ledger::Failure;
use crate::steps::{record, seconds};

pub(crate) async fn lead_in_terms(locks: LockManager) {
    request(&locks).run_term(serve_term).await.unwrap();
}

/// Only SIGCONT and a stop wake this term, so it can't be paused in the middle of a poll.
async fn serve_term(term: LeaderTerm) -> Result<(), Failure> {
    let mut resumed = listen_for_resumption();
    record_sample(|| Some(term.fencing_token()));
    tokio::select! {
        biased;
        _ = resumed.recv() => record("polled after the pause"),
        () = term.stop_requested() => {
            timing::pass(seconds(1)).await;
            record_sample(|| Some(term.fencing_token()));
            record("finished");
        }
    }
    Ok(())
}

pub(crate) async fn lead_by_flag(locks: LockManager) {
    let mut resumed = listen_for_resumption();
    let mut leadership = request(&locks).campaign().unwrap();
    loop {
        tokio::select! {
            biased;
            _ = resumed.recv() => record(&format!("resumed {}", leadership.is_leader())),
            change = leadership.changed() => match change {
                Some(is_leader) => record(&format!("changed {is_leader}")),
                None => return,
            },
            () = timing::pass(timing::tick() * 2) => {}
        }
        record_sample(|| leadership.fencing_token());
    }
}

fn request(locks: &LockManager) -> LeaderRequest {
    locks.leader("leader:watched").lease(seconds(10))
}

/// Records that this instance has led at some moment between two times. That stays true wherever
/// the process is paused.
fn record_sample(read_token: impl FnOnce() -> Option<FencingToken>) {
    let read_time = || UNIX_EPOCH.elapsed().unwrap().as_micros();
    let before = read_time();
    if let Some(token) = read_token() {
        record(&format!("leads {} {before} {}", token.get(), read_time()));
    }
}

fn listen_for_resumption() -> Signal {
    const SIGCONT: i32 = if cfg!(target_os = "linux") { 18 } else { 19 };
    signal(SignalKind::from_raw(SIGCONT)).unwrap()
}
