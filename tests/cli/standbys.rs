//! `doctor` and `record` on a PostgreSQL with standbys.

use std::process::Command;

use tests::fault::{Close, Flow, Proxy};
use tests::lockctl::lockctl;
use tests::postgres::{DATABASE, PostgresServer, ROLE, url};
use tests::timing;

/// The state and the text of the check `standbys`. It runs the program, because the tests of a
/// suite share their environment.
fn judge(url: &str, never_promoted: &str) -> String {
    let mut doctor = Command::new(env!("CARGO_BIN_EXE_lockctl_program"));
    doctor.args(["--url", url, "doctor", "--json"]);
    let output = doctor
        .env("LOCK_NEVER_PROMOTED", never_promoted)
        .output()
        .unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let checks = report
        .pointer("/servers/0/checks")
        .unwrap()
        .as_array()
        .unwrap();
    let check = checks
        .iter()
        .find(|check| check["topic"] == "standbys")
        .unwrap();
    let [state, result] = ["state", "result"].map(|field| check[field].as_str().unwrap());
    format!("{state} {result}")
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in: {text}");
    }
}

#[test]
fn doctor_says_whom_payments_wait_for_and_who_will_pause_them() {
    let primary = PostgresServer::start(&[]);
    let service = url(&primary.address(), DATABASE);
    let alone = [
        "good calls with \"refuse\" wait for no standby",
        "role app, with no LOCK_NEVER",
    ];
    assert_has(&judge(&service, ""), &alone);

    let mut reader = primary.standby("reader", true, primary.port());
    let mut sql = primary.sql("postgres");
    sql.run("SELECT pg_create_physical_replication_slot('unreserved')");
    let grant = format!("GRANT pg_read_all_stats TO \"{ROLE}\"");
    assert_has(&judge(&service, ""), &["warning calls", &grant]);
    sql.run(&grant);
    let waits = [
        "good calls",
        "wait for reader_slot",
        "while reader_slot is away",
        "nofailover",
        "prevents a second payment",
        "count: unreserved",
    ];
    assert_has(&judge(&service, ""), &waits);
    // A real standby may share that name, so only the slot exempts a receiver that has one.
    assert_has(
        &judge(&service, "reader"),
        &[
            "warning calls",
            "wait for reader_slot",
            "application_name of reader_slot",
        ],
    );
    let exempt = judge(&service, "\"other, reader_slot\"");
    assert_has(
        &exempt,
        &[
            "wait for no standby",
            "LOCK_NEVER_PROMOTED=other,reader_slot",
        ],
    );
    assert!(!exempt.contains("is away"), "{exempt}");

    reader.crash();
    sql.until("NOT EXISTS (SELECT FROM pg_stat_replication)");
    assert_has(
        &judge(&service, ""),
        &[
            "warning calls with \"refuse\" are paused",
            "reader_slot",
            "has already stopped waiting",
        ],
    );
    sql.run(&format!("REVOKE pg_read_all_stats FROM {ROLE}"));
    assert_has(&judge(&service, "*"), &["good calls"]);

    let _slotless = primary.standby("slotless", false, primary.port());
    assert_has(
        &judge(&service, ""),
        &["warning calls with \"refuse\" fail", "pg_read_all_stats"],
    );
    let misspelled = judge(&service, "raeder_slot");
    assert_has(
        &misspelled,
        &["raeder_slot, but this role sees no such slot"],
    );
    let administrator = judge(&format!("{service}&user=postgres"), "");
    assert_has(
        &administrator,
        &["good calls", "needs pg_read_all_stats too", "role postgres"],
    );

    primary.set("synchronous_standby_names", "slotless");
    assert_has(&judge(&service, ""), &["good calls", "start at once"]);
    primary.set("synchronous_standby_names", "*");
    assert_has(
        &judge(&service, ""),
        &["warning calls", "fail during each backup"],
    );
}

#[test]
fn record_only_succeeds_once_the_standbys_of_an_unchanged_primary_have_its_results() {
    let mut primary = PostgresServer::start(&[]);
    let link = Proxy::before(&primary.address());
    let standby = primary.standby("ha", true, link.port());
    let hosts = format!("{},{}", primary.address(), standby.address());
    let url = url(&hosts, DATABASE);
    let file = primary.folder().join("paid.csv");
    std::fs::write(&file, "id\n42\n").unwrap();
    let file = file.display().to_string();
    let record = || {
        lockctl(
            &url,
            &["record", "boleto:<id>", &file, "--ttl", "1h", "--write"],
        )
    };

    link.flow(Flow::Pass, Flow::Hold);
    let unconfirmed = record();
    assert_ne!(unconfirmed.code, 0, "{unconfirmed:?}");
    assert_has(
        &(unconfirmed.out + &unconfirmed.complaints),
        &["the standby ha_slot lacks"],
    );

    // This run finds the result on the old primary, and then moves to one that lacks it.
    let mut sql = primary.sql(DATABASE);
    let last_token = "SELECT max(last) FROM lockruntime.locks";
    let before: u64 = sql.value(last_token);
    let changed = std::thread::scope(|scope| {
        let run = scope.spawn(record);
        timing::block_until("it waits", timing::timeout(), || {
            sql.value::<u64>(last_token) > before
        });
        primary.crash();
        link.cut(Close::Reset);
        standby.promote();
        run.join().unwrap()
    });
    assert_ne!(changed.code, 0, "{changed:?}");
    assert_has(&(changed.out + &changed.complaints), &["during the run"]);
    assert_eq!(record().code, 0);
}
