//! The examples that need several servers, as users run them.

use std::process::Command;

use tests::masters::Masters;
use tests::topology::{Cluster, Sentinel, Topology};

/// Runs a program that must succeed, and returns its output.
fn run(program: &str, url: &str) -> String {
    let output = Command::new(program)
        .env("LOCK_URL", tests::server::named(url))
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}\n{errors}");
    printed
}

#[test]
fn sentinel() {
    let servers = Sentinel::start();
    let printed = run(env!("CARGO_BIN_EXE_sentinel_example"), &servers.place());
    assert!(printed.contains("one replica has it"), "{printed}");
    assert!(printed.contains("released"), "{printed}");
}

#[test]
fn cluster() {
    let servers = Cluster::start();
    let printed = run(env!("CARGO_BIN_EXE_cluster_example"), &servers.place());
    assert!(printed.contains("60 payments of 30 boletos"), "{printed}");
}

#[test]
fn quorum() {
    let servers = Masters::start(3);
    let printed = run(env!("CARGO_BIN_EXE_quorum_example"), &servers.url());
    assert_eq!(printed.matches("paid with token").count(), 5, "{printed}");
}
