//! `record` and `copy` only report success once a failover would keep their results.

use lockruntime::cli::{NO_REPLY, SUCCESS};
use tests::fault::{Fault, Link};
use tests::server::Settings;
use tests::topology::{Cluster, Sentinel, Topology};
use tests::{RedisServer, wire};

use crate::copying::{bare, copy, result_key, store};
use crate::recording::record;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_replica_has_the_results_when_record_and_copy_succeed() {
    let master = RedisServer::with(Settings::default().line("repl-diskless-sync-delay 0"));
    let link = Link::to(master.port()).await;
    let replica = RedisServer::start_replica_of(link.port());
    master.await_replicas(1);
    link.start(Fault::Slow(1.0, 600.0));
    let output = record(&master.url(), "boleto:<id>", "id\n1\n", &["--write"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    assert!(replica.raw().has(&result_key("boleto:1")));

    let source = RedisServer::start();
    store(&source.manager(), "boleto:2", 5).await;
    let output = copy(&master.url(), &bare(&source), &["--write"]);
    assert_eq!(output.code, SUCCESS, "{output:?}");
    assert!(replica.raw().has(&result_key("boleto:2")));
}

#[test]
fn a_run_whose_replica_hangs_fails_until_its_repeat_is_confirmed() {
    let (master, mut replica) = RedisServer::start_replicated();
    let run = |options| record(&master.url(), "boleto:<id>", "id\n1\n", options);
    replica.pause();
    assert_eq!(run(&[]).code, SUCCESS, "a dry run needs no replica");
    let output = run(&["--write"]);
    assert_eq!(output.code, NO_REPLY, "{output:?}");
    assert!(output.complaints.contains("a failover could lose it"));
    assert!(master.raw().has(&result_key("boleto:1")));
    replica.resume();
    assert_eq!(run(&["--write"]).code, SUCCESS);
}

#[test]
fn sentinel_and_each_master_of_a_cluster_wait_for_a_replica() {
    fn check(topology: &impl Topology) {
        for server in topology.servers() {
            if tests::topology::is_master(&server.raw()) {
                server.await_replicas(1);
            }
        }
        let masters = topology.masters();
        let count_waits = || Vec::from_iter(masters.iter().map(|raw| raw.calls("wait")));
        let before = count_waits();
        let url = topology.url_in(wire::ENVIRONMENT);
        let output = record(&url, "boleto:<id>", "id\n1\n", &["--write"]);
        assert_eq!(output.code, SUCCESS, "{output:?}");
        assert!(
            count_waits()
                .iter()
                .zip(before)
                .all(|(now, then)| *now > then)
        );
    }
    check(&Sentinel::start());
    check(&Cluster::start());
}
