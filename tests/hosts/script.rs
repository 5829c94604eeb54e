//! The guide's recipe for a script.

use std::process::Command;
use std::time::Duration;

use tests::fault::Proxy;
use tests::{RedisServer, calls, timing, wire};

use crate::program::Program;

fn start(url: &str) -> Program {
    let mut command = Command::new(env!("CARGO_BIN_EXE_script"));
    command.env("LOCK_URL", tests::server::named(url));
    Program::start(command)
}

#[test]
fn the_exit_code_tells_success_from_failure() {
    let server = RedisServer::start();
    for (answer, code, error) in [("ok", 0, ""), ("fail", 1, "the import has failed\n")] {
        let mut script = start(&server.url()).await_ready();
        script.send(answer);
        let ended = script.await_exit();
        assert_eq!((ended.code, &*ended.stderr), (Some(code), error));
        assert!(!server.raw().has(&wire::record("job:import")));
    }
}

#[test]
fn a_busy_key_has_its_own_exit_code_and_an_outage_does_not() {
    let server = RedisServer::start();
    let locks = calls::patient(server.manager_builder()).build().unwrap();
    let _guard = locks.lock("job:import").blocking_acquire().unwrap();
    let proxy = Proxy::before(&server.address());
    proxy.refuse();
    let busy = start(&server.url());
    let cut_off = start(&server.url_at(&proxy.address()));
    for (script, code) in [(busy, 75), (cut_off, 1)] {
        let ended = script.await_exit();
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert!(ended.lines.is_empty() && ended.stderr.contains("job:import"));
    }
}

#[test]
fn a_script_outlasts_an_outage_at_its_start_and_at_its_end() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    proxy.refuse();
    let script = start(&server.url_at(&proxy.address()));
    timing::block(timing::lease());
    proxy.heal();
    let mut script = script.await_ready();
    proxy.refuse();
    script.send("ok");
    // The call and the exit each wait for one second, so only the shutdown covers this.
    timing::block(Duration::from_millis(2_500));
    proxy.heal();
    assert_eq!(script.await_exit().code, Some(0));
    assert!(!server.raw().has(&wire::record("job:import")));
}
