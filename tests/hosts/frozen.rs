//! A process that is frozen while it connects to PostgreSQL.

use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use tests::fault::Proxy;
use tests::postgres::{DATABASE, PostgresServer, url};
use tests::timing;

use crate::guest::Guest;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

fn start_guest(address: &str) -> Guest {
    let seconds = CONNECT_TIMEOUT.as_secs();
    Guest::with_manager(&format!(
        "{}&connect_timeout={seconds}",
        url(address, DATABASE)
    ))
}

/// Freezes the guest during its next attempt, until that has timed out.
fn freeze(guest: &mut Guest, silent: &TcpListener) -> TcpStream {
    let (attempt, _) = silent.accept().unwrap();
    guest.process.stop();
    timing::block(CONNECT_TIMEOUT);
    attempt
}

#[test]
fn a_timeout_that_ran_out_during_a_freeze_fails_no_call() {
    let server = PostgresServer::start(&[]);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = Proxy::before(&silent.local_addr().unwrap().to_string());
    let mut guest = start_guest(&proxy.address());
    let _attempt = freeze(&mut guest, &silent);
    proxy.lead_to(&server.address());
    guest.send("lock");
    guest.process.resume();
    assert_eq!(guest.read_answer(), "ok");
}

#[test]
fn only_one_failure_in_a_row_is_forgiven_and_only_after_a_freeze() {
    for freezes in [0, 2] {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut guest = start_guest(&silent.local_addr().unwrap().to_string());
        guest.send("lock");
        let mut attempts = Vec::new();
        for _ in 0..freezes {
            attempts.push(freeze(&mut guest, &silent));
            guest.process.resume();
        }
        if attempts.is_empty() {
            attempts.push(silent.accept().unwrap().0);
        }
        // A further attempt would be refused, and the call would report that instead.
        drop(silent);
        let error = guest.read_answer();
        assert!(error.contains("connect_timeout"), "{freezes}: {error}");
    }
}
