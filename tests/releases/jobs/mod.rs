//! Jobs in real processes: beside the last release, on stored statuses, and through crashes.

mod long;

use std::collections::BTreeMap;

use serde_json::json;
use tests::lockctl::lockctl;
use tests::server::Folder;
use tests::{RedisServer, timing};

use crate::process::{BOTH_DIRECTIONS, Peer};
use crate::recording::Recording;
use crate::storage::Storage;

/// A period in milliseconds that no test outlasts.
const HALF_A_YEAR: u64 = 182 * 24 * 3_600_000;

/// The file to which the runs of all processes write.
struct Journal(Folder);

#[derive(Debug)]
struct Line {
    event: String,
    period: u64,
    process: u32,
}

impl Journal {
    fn new() -> Self {
        Self(Folder::new("journal"))
    }

    fn path(&self) -> String {
        self.0.path().join("journal").display().to_string()
    }

    fn start(&self, peer: &mut Peer, schedule: impl std::fmt::Display, work: &str) {
        peer.ask(&format!("job job:report {schedule} {work} {}", self.path()));
    }

    fn read(&self) -> Vec<Line> {
        let text = std::fs::read_to_string(self.path()).unwrap_or_default();
        let parse = |line: &str| {
            let mut words = line.strip_suffix('\n')?.split(' ');
            Some(Line {
                event: words.next()?.to_owned(),
                period: words.next()?.parse().ok()?,
                process: words.next()?.parse().ok()?,
            })
        };
        text.split_inclusive('\n').filter_map(parse).collect()
    }

    /// How often each period has this event.
    fn count(&self, event: &str) -> BTreeMap<u64, usize> {
        let mut counts = BTreeMap::new();
        for line in self.read().iter().filter(|line| line.event == event) {
            *counts.entry(line.period).or_default() += 1;
        }
        counts
    }

    /// Waits until this many further periods have this event.
    fn await_more(&self, event: &str, more: usize) {
        let goal = self.count(event).len() + more;
        let has_them = || self.count(event).len() >= goal;
        timing::block_until(event, timing::long_wait(), has_them);
    }

    /// Each run ends before the next one starts, unless its process is one of `killed`.
    fn assert_no_overlap(&self, killed: &[u32]) {
        let lines = self.read();
        for [one, next] in lines.array_windows() {
            let is_open = one.event == "start" && next.event == "start";
            let is_late = next.event != "start" && next.process != one.process;
            let is_killed = killed.contains(&one.process);
            assert!(!is_late && (!is_open || is_killed), "{lines:?}");
        }
    }
}

/// Stops a process between two runs, as a deploy does.
fn shut_down(mut peer: Peer) {
    peer.ask("shut-down");
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn a_deploy_in_either_direction_neither_repeats_nor_loses_a_period() {
    let period = timing::millis(500).as_millis();
    for start in Storage::BOTH {
        for [old, new] in BOTH_DIRECTIONS {
            let storage = start();
            let journal = Journal::new();
            let mut old = old(&storage);
            journal.start(&mut old, period, "20");
            journal.await_more("succeeded", 1);
            let mut new = [new(&storage), new(&storage)];
            for peer in &mut new {
                journal.start(peer, period, "20");
            }
            journal.await_more("succeeded", 3);
            shut_down(old);
            journal.await_more("succeeded", 2);
            journal.assert_no_overlap(&[]);
            let counts = Vec::from_iter(journal.count("start"));
            let first = counts[0].0;
            let each_once: Vec<_> = (first..).map(|it| (it, 1)).take(counts.len()).collect();
            assert_eq!(counts, each_once);
        }
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn a_period_that_the_release_has_stored_shows_as_finished_and_does_not_run() {
    for start in Storage::BOTH {
        let storage = start();
        let journal = Journal::new();
        let mut released = Peer::released(&storage);
        journal.start(&mut released, HALF_A_YEAR, "0");
        journal.await_more("succeeded", 1);
        shut_down(released);
        let command = format!("job-until job:report {HALF_A_YEAR} 0 Succeeded");
        let status = Peer::today(&storage).ask(&command).to_string();
        // A run of its own would have left its host and its start.
        assert!(status.contains("host: None, started: None"), "{status}");
    }
}

#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
fn the_release_does_not_repeat_a_period_that_a_requested_run_has_finished() {
    let storage = Storage::new(Some(RedisServer::start()), None);
    let mut today = Peer::today(&storage);
    today.ask(&format!("job-until job:report {HALF_A_YEAR} 0! Failed"));
    today.ask("request-job job:report");
    today.ask(&format!("job-until job:report {HALF_A_YEAR} 0 Succeeded"));
    shut_down(today);
    let journal = Journal::new();
    let mut released = Peer::released(&storage);
    journal.start(&mut released, HALF_A_YEAR, "0");
    // This job starts after the other one, so its runs show that the other has had its turn.
    let clock = Journal::new();
    released.ask(&format!("job job:clock 100 0 {}", clock.path()));
    clock.await_more("succeeded", 3);
    assert_eq!(journal.read().len(), 0);
}

#[test]
fn stored_statuses_are_listed_and_their_jobs_go_on() {
    let opened = Recording::with("request-job job:requested").map(|recording| {
        let Recording { name, storage, .. } = &recording;
        recording.end_lease("job:killed");
        let list = lockctl(&storage.url(), &["jobs", "--json"]).json();
        let mut jobs = BTreeMap::new();
        for job in list["jobs"].as_array().unwrap() {
            let found = ["state", "attempt", "requested", "schedule"].map(|field| &job[field]);
            jobs.insert(job["key"].as_str().unwrap(), found);
        }
        let expected = json!({
            "job:failed": ["failed", 1, false, "every 182d"],
            "job:killed": ["interrupted", 1, false, "every 182d"],
            "job:requested": ["waiting", null, true, "0 0 29 2 * in UTC"],
            "job:succeeded": ["succeeded", 1, false, "every 182d"],
        });
        assert_eq!(json!(jobs), expected, "{name}");
        // Only the stored request lets this job run before its due time.
        Peer::today(storage).ask("job-until job:requested 0_0_29_2_* 0 Succeeded");
    });
    assert_eq!(opened.count(), 2);
}
