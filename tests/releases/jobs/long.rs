//! The tests of jobs that wait in real time. `run` skips them, unless `LOCK_TEST_LONG` is set.

use std::time::Duration;

use tests::postgres::{self, PostgresServer};
use tests::server::{Settings, documented_rights};
use tests::topology::{Cluster, Sentinel, Topology};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, timing};

use super::{Journal, shut_down};
use crate::process::Peer;
use crate::storage::Storage;

/// Three instances of a job that fails twice at each due time, through a kill during a run and a
/// restart of the backend.
fn check_crashes(url: &str, restart_backend: impl FnOnce()) {
    let seconds = timing::millis(2_000).as_secs().min(6);
    let schedule = format!("*/{seconds}_*_*_*_*_*");
    let journal = Journal::new();
    let start = || {
        let mut peer = Peer::today_at(url);
        journal.start(&mut peer, &schedule, "200!");
        peer
    };
    let assert_two_whole_periods = || {
        // The first of them may have begun during the crash, and the last one shows their end.
        journal.await_more("start", 4);
        let counts = journal.count("start");
        let mut latest = counts.iter().rev().skip(1);
        let (due, starts) = latest.next().unwrap();
        assert_eq!((*starts, latest.next()), (2, Some((&(due - seconds), &2))));
    };
    let mut peers = vec![start(), start(), start()];
    journal.await_more("start", 1);
    let killed = journal.read().last().unwrap().process;
    peers.retain(|peer| peer.id() != killed);
    peers.push(start());
    assert_two_whole_periods();
    restart_backend();
    assert_two_whole_periods();
    journal.assert_no_overlap(&[killed]);
    let counts = journal.count("start");
    assert!(counts.values().all(|starts| *starts <= 2), "{counts:?}");
}

fn restart(server: &mut RedisServer) {
    server.kill();
    server.restart();
}

/// A server with a user that only has the manual's permissions, and these further ones.
fn with_manuals_user(further: &str) -> Settings {
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    Settings::default().line(&format!("user locks on >word {rights} {further}"))
}

#[test]
#[ignore = "waits for nine due times in real time, on each of four backends"]
fn a_kill_and_a_restart_of_the_backend_cause_no_overlap_and_no_extra_start() {
    // This server comes back empty.
    let mut server = RedisServer::with(with_manuals_user(""));
    let url = server.url().replace("://", "://locks:word@");
    check_crashes(&url, || restart(&mut server));

    let data = with_manuals_user("+role").append_only();
    let mut sentinel = Sentinel::with(&data, &Settings::default(), &[]).as_user("locks:word@", "");
    check_crashes(&sentinel.url_in(ENVIRONMENT), || {
        let master = sentinel.master();
        restart(sentinel.server(master));
    });

    let settings = with_manuals_user("+cluster|slots +asking").append_only();
    let mut cluster = Cluster::with(&settings).as_user("locks:word@");
    check_crashes(&cluster.url_in(ENVIRONMENT), || {
        for master in [
            cluster.master_of("%40job:job:report"),
            cluster.master_of("job:report"),
        ] {
            restart(cluster.server(master));
        }
    });

    let mut server = PostgresServer::start(&[]);
    check_crashes(
        &postgres::url(&server.address(), postgres::DATABASE),
        || {
            server.crash();
            server.restart();
        },
    );
}

/// Prints the figures of `lockruntime/benches/results.md`, with `--nocapture`.
#[test]
#[ignore = "needs the release, which tests/releases/run builds"]
#[expect(clippy::print_stdout, reason = "the figures are for people")]
fn an_idle_job_sends_one_request_for_each_poll_as_the_release_does() {
    const JOBS: usize = 1_000;
    for (name, version) in [
        ("release", Peer::released as fn(&_) -> _),
        ("today", Peer::today),
    ] {
        let storage = Storage::new(Some(RedisServer::start()), None);
        let server = storage.redis.as_ref().unwrap();
        let count_scripts = || {
            let text: String = server.raw().run(&["INFO", "commandstats"]);
            let calls = text.lines().filter(|it| it.starts_with("cmdstat_eval"));
            let calls = calls.map(|line| line.split(['=', ',']).nth(1).unwrap().parse::<usize>());
            calls.sum::<Result<usize, _>>().unwrap()
        };
        let journal = Journal::new();
        let mut peer = version(&storage);
        peer.ask(&format!("many-jobs {JOBS} {}", journal.path()));
        let have_run = || journal.read().len() == JOBS * 2;
        timing::block_until("all have run", Duration::from_secs(30), have_run);
        timing::block(Duration::from_secs(2));
        let first_runs = count_scripts();
        // Each job polls every 6 s.
        timing::block(Duration::from_secs(18));
        let idle = count_scripts() - first_runs;
        println!("{name}, {JOBS} jobs: {first_runs} scripts to start, {idle} in three idle polls");
        assert!(idle <= JOBS * 4, "{name}: {idle}");
        shut_down(peer);

        let journal = Journal::new();
        let mut peer = version(&storage);
        journal.start(&mut peer, 100, "0");
        journal.await_more("succeeded", 1);
        let before = count_scripts();
        journal.await_more("succeeded", 50);
        println!(
            "{name}, 100 ms: {} scripts in 50 periods",
            count_scripts() - before
        );
    }
}
