//! What `doctor` says about a master with replicas.

use tests::RedisServer;
use tests::lockctl::lockctl;
use tests::topology::{MASTER, Topology};
use tests::wire::ENVIRONMENT;

use super::promotions::{cut_link, start_cluster, start_sentinel};

/// Returns the results of this topic that aren't good.
fn list_problems(topology: &impl Topology, topic: &str) -> Vec<String> {
    let output = lockctl(&topology.url_in(ENVIRONMENT), &["doctor"]);
    assert!(output.out.contains("a test lock"), "{output:?}");
    let mut problems = Vec::new();
    for line in output.out.lines() {
        if let [state, found, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
            && found == topic
            && state != "ok"
        {
            problems.push(line.to_owned());
        }
    }
    problems
}

#[test]
fn doctor_reports_a_master_on_which_no_payment_can_start() {
    let sentinel = start_sentinel();
    cut_link(&sentinel.servers()[1]);
    assert_eq!(list_problems(&sentinel, "payments"), [""; 0]);
    cut_link(&sentinel.servers()[2]);
    let problems = list_problems(&sentinel, "payments").concat();
    assert!(problems.contains("can't start"), "{problems}");
}

#[test]
fn doctor_reports_sentinels_that_wait_too_long_for_the_default_lease() {
    let sentinel = start_sentinel();
    assert_eq!(list_problems(&sentinel, "failover"), [""; 0]);
    for raw in sentinel.sentinels.iter().map(RedisServer::raw) {
        raw.run::<()>(&[
            "SENTINEL",
            "SET",
            MASTER,
            "down-after-milliseconds",
            "30000",
        ]);
    }
    let problems = list_problems(&sentinel, "failover").concat();
    assert!(
        problems.contains("down-after-milliseconds is 30000"),
        "{problems}"
    );
}

#[test]
fn doctor_reports_a_long_node_timeout_or_that_it_may_not_read_it() {
    let (cluster, master, _) = start_cluster();
    let raw = cluster.servers()[master].raw();
    raw.run::<()>(&["CONFIG", "SET", "cluster-node-timeout", "60000"]);
    assert_eq!(list_problems(&cluster, "failover").len(), 1);
    raw.run::<()>(&["ACL", "SETUSER", "default", "-config"]);
    let notes = list_problems(&cluster, "failover").concat();
    assert!(notes.trim().starts_with("note"), "{notes}");
    assert!(notes.contains("couldn't be read"), "{notes}");
}
