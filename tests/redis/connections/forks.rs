//! Processes that fork, as application servers do for their workers. The program is `kit/bin/forks.rs`.

use std::collections::HashSet;
use std::process::{Command, Output};

use tests::{RedisServer, tidy, timing};

fn run(what: &str, url: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_forks"));
    let Output {
        status,
        stdout,
        stderr,
    } = command.args([what, url]).output().unwrap();
    let printed = String::from_utf8_lossy(&stdout).into_owned();
    let errors = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{what}: {status}\n{printed}\n{errors}");
    printed
}

/// A process builds a manager, then forks workers that build their own: each has its own identity.
#[tokio::test(flavor = "multi_thread")]
async fn forked_workers_enter_one_at_a_time() {
    let server = RedisServer::start();
    let printed = run("workers", &server.url());
    let lines: Vec<_> = printed.lines().collect();
    assert_eq!(lines.len(), 6, "{printed}");
    let mut owners = HashSet::new();
    let mut tokens = HashSet::new();
    for turn in lines.chunks(2) {
        let [first, "out"] = turn else {
            panic!("two functions at once:\n{printed}");
        };
        let [_, owner, token] = first.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{first}");
        };
        assert!(owners.insert(owner), "the same owner twice:\n{printed}");
        assert!(
            tokens.insert(token),
            "the same fencing token twice:\n{printed}"
        );
    }
    tidy::end(&server, "boleto:forked", timing::lease(), 0).await;
}

/// In a forked child, an inherited manager fails at once and doesn't affect the parent's locks. The child can replace the manager.
#[tokio::test(flavor = "multi_thread")]
async fn an_inherited_manager_says_so_and_leaves_the_parent_alone() {
    let server = RedisServer::start();
    run("inherited", &server.url());
    tidy::end(&server, "boleto:parent", timing::lease(), 0).await;
}

#[test]
fn an_inherited_manager_in_memory_says_so() {
    run("inherited", "memory://");
}

/// The lock stays with the process that acquired it, regardless of `on_lost`.
#[test]
fn a_function_that_forks_goes_on_in_one_process() {
    let server = RedisServer::start();
    run("inside", &server.url());
}
