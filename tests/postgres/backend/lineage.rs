//! A manager with several hosts stays with its primary and that one's successors, and the tools
//! name any other primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use lockruntime::cli::{NO_REPLY, NOT_HELD, PROBLEM, SUCCESS};
use lockruntime::{Finding, LockManager};
use tests::fault::{Close, Proxy};
use tests::lockctl::lockctl;
use tests::postgres::{DATABASE, PostgresServer, url};
use tests::timing;

use super::standbys::absences::{process, skip};
use super::{LONG, POOLER, SERVER, assert_works, builder, database, imitate};

const REFUSAL: &str = "the manager doesn't move to it";

/// Lets the database's clients see the system identifier in the table `cluster`, which is all that
/// they can notice of `pg_upgrade`, apart from a restart.
const UPGRADABLE: &str = "
    CREATE TABLE cluster AS SELECT 1::bigint AS id; GRANT SELECT ON cluster TO PUBLIC;
    CREATE FUNCTION pg_control_system() RETURNS TABLE (system_identifier bigint)
    LANGUAGE sql AS 'SELECT id FROM cluster';
    CREATE FUNCTION pg_postmaster_start_time() RETURNS timestamptz
    LANGUAGE sql AS 'SELECT to_timestamp(id) FROM cluster'";

/// A refused call only fails after its `release_timeout`.
fn manager(url: &str) -> LockManager {
    builder(url).release_timeout(LONG / 6).build().unwrap()
}

fn url_of(hosts: &[&str], database: &str) -> String {
    url(&hosts.join(","), database)
}

/// A primary, and a standby without a slot, so that nothing but the lineage shows a failover.
fn start_pair() -> (PostgresServer, PostgresServer) {
    let primary = PostgresServer::start(&[]);
    let standby = primary.standby("ha", false, primary.port());
    (primary, standby)
}

/// Waits until the manager has refused a host, and returns what `health` says then.
async fn await_refusal(locks: &LockManager) -> String {
    let refusal = async {
        loop {
            let findings = locks.health().await.unwrap_or_default().findings;
            let mut fatal = findings.into_iter().filter(Finding::is_fatal);
            if let Some(finding) = fatal.find(|it| it.to_string().contains(REFUSAL)) {
                return finding.to_string();
            }
            timing::pass(timing::tick()).await;
        }
    };
    let refusal = timing::soon("health fails", refusal).await;
    let error = locks.lock("refused").try_acquire().await.unwrap_err();
    assert!(format!("{error:#}").contains(REFUSAL), "{error:#}");
    refusal
}

async fn assert_works_soon(locks: &LockManager) {
    timing::soon("it gets a lock", assert_works(locks)).await;
}

fn count_keys(server: &PostgresServer) -> u32 {
    let mut sql = server.sql(DATABASE);
    sql.value("SELECT count(*) FROM lockruntime.locks")
}

/// Two addresses of the shared server, or of its pooler.
fn start_proxies(address: &str, database: &str) -> ([Proxy; 2], String) {
    let proxies = [(); 2].map(|()| Proxy::before(address));
    let [first, second] = proxies.each_ref().map(Proxy::address);
    let url = url_of(&[&first, &second], database) + "&listen=no";
    (proxies, url)
}

/// Counts how often a manager asks this host for its lineage.
fn count_questions(host: &Proxy) -> impl Fn() -> u32 + use<> {
    let count = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&count);
    let trap = host.swallow_requests(move |request| {
        let is_question = |sql: &String| sql.contains("pg_control_system");
        counted.fetch_add(
            u32::from(request.arguments().iter().any(is_question)),
            SeqCst,
        );
        false
    });
    move || {
        let _armed = &trap;
        count.load(SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_waits_for_its_leader_beside_a_replaced_primary_and_follows_a_switchover_back() {
    let (mut old, mut new) = start_pair();
    let url = url_of(&[&old.address(), &new.address()], DATABASE);
    let locks = manager(&url);
    assert_works(&locks).await;
    old.crash();
    new.promote();
    assert_works_soon(&locks).await;

    old.restart();
    let keys = count_keys(&old);
    new.crash();
    let refusal = await_refusal(&locks).await;
    let cause = format!(
        "{}: this primary is on an earlier timeline than {}",
        old.address(),
        new.address()
    );
    let restart = format!("A restart of this process accepts {}", old.address());
    assert!(refusal.contains(&cause), "{refusal}");
    assert!(refusal.contains(&restart), "{refusal}");
    assert_eq!(count_keys(&old), keys);
    assert_works(&manager(&url)).await;
    new.restart();
    assert_works_soon(&locks).await;

    old.follow(&new);
    new.crash();
    old.promote();
    assert_works_soon(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_on_the_new_primary_keeps_a_holder_off_the_old_one() {
    let mut old = PostgresServer::start(&[]);
    let mut new = old.replica();
    let locks = manager(&url_of(&[&old.address(), &new.address()], DATABASE));
    let guard = locks.lock("leader").acquire().await.unwrap();
    old.crash();
    new.promote();
    timing::until_async("it reconnects", || async {
        locks.snapshot("leader").await.is_ok()
    })
    .await;
    guard.extend(LONG * 2).await.unwrap();
    old.restart();
    new.crash();
    await_refusal(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_never_moves_to_another_cluster_and_doctor_names_that() {
    let stranger = PostgresServer::start_unrelated();
    let own = Proxy::before(&SERVER.address());
    let url = url_of(&[&own.address(), &stranger.address()], DATABASE);
    let locks = manager(&url);
    assert_works(&locks).await;
    let cause = format!("belongs to another cluster than {}", own.address());
    let doctor = lockctl(&url, &["doctor"]);
    let line = format!("{} {cause}", stranger.address());
    assert!(doctor.out.contains(&line), "{doctor:?}");

    own.refuse();
    assert!(await_refusal(&locks).await.contains(&cause));
    assert_eq!(count_keys(&stranger), 0);
    own.heal();
    assert_works_soon(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_that_has_granted_nothing_does_not_lock_the_real_primary_out() {
    let mut stranger = PostgresServer::start_unrelated();
    stranger
        .sql(DATABASE)
        .run("DROP SCHEMA lockruntime CASCADE");
    let url = url_of(&[&stranger.address(), &SERVER.address()], DATABASE);
    let locks = manager(&url);
    let error = locks.lock("early").acquire().await.unwrap_err();
    assert!(format!("{error:#}").contains("is missing"), "{error:#}");
    let doctor = lockctl(&url, &["doctor"]);
    assert!(doctor.out.contains("another cluster"), "{doctor:?}");
    stranger.crash();
    assert_works_soon(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_rejects_the_question_passes_whatever_its_error() {
    let rejects = "
        CREATE TABLE answer AS SELECT '00000' AS code; GRANT SELECT ON answer TO PUBLIC;
        CREATE FUNCTION pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN
            IF (SELECT code FROM answer) = '00000' THEN RETURN pg_catalog.pg_current_wal_lsn(); END IF;
            RAISE 'not supported' USING ERRCODE = (SELECT code FROM answer); END $$";
    imitate("lineage_rejected", rejects);
    let mut sql = SERVER.sql("lineage_rejected");
    for code in [
        "55000", "0A000", "42501", "42883", "57014", "XX000", "08006",
    ] {
        let ([first, _second], url) = start_proxies(&SERVER.address(), "lineage_rejected");
        let locks = manager(&url);
        sql.run("UPDATE answer SET code = '00000'");
        assert_works(&locks).await;
        sql.run(&format!("UPDATE answer SET code = '{code}'"));
        first.refuse();
        assert_works_soon(&locks).await;
        assert_works(&manager(&url)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_an_upgrade_of_its_own_host_an_idle_manager_follows_a_failover() {
    imitate("lineage_upgraded", UPGRADABLE);
    let ([first, _second], url) = start_proxies(&SERVER.address(), "lineage_upgraded");
    let locks = manager(&url);
    assert_works(&locks).await;
    SERVER
        .sql("lineage_upgraded")
        .run("UPDATE cluster SET id = 2");
    first.cut(Close::Reset);
    let is_back = || async { locks.snapshot("idle").await.is_ok() };
    timing::until_async("it reconnects", is_back).await;
    first.refuse();
    assert_works_soon(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_home_that_returns_read_only_after_an_upgrade_leads_to_its_own_cluster_alone() {
    let name = "lineage_demoted";
    imitate(name, UPGRADABLE);
    let stranger = PostgresServer::start(&[]);
    stranger.create(name);
    let [home, successor] = [(); 2].map(|()| Proxy::before(&SERVER.address()));
    let hosts = [home.address(), stranger.address(), successor.address()];
    let locks = manager(&(url(&hosts.join(","), name) + "&listen=no"));
    assert_works(&locks).await;

    let mut sql = SERVER.sql(name);
    let set_read_only = format!("ALTER DATABASE {name} SET default_transaction_read_only");
    sql.run(&format!("UPDATE cluster SET id = 2; {set_read_only} = on"));
    home.cut(Close::Reset);
    assert!(await_refusal(&locks).await.contains("another cluster"));

    home.refuse();
    sql.run(&format!("{set_read_only} = off"));
    assert_works_soon(&locks).await;
    let keys = "SELECT count(*) FROM lockruntime.locks";
    assert_eq!(stranger.sql(name).value::<u32>(keys), 0);
}

#[tokio::test]
async fn an_upgrade_behind_poolers_that_keep_their_clients_locks_no_pooler_out() {
    imitate("lineage_pooled", UPGRADABLE);
    let mut sql = SERVER.sql("lineage_pooled");
    for is_idle in [false, true] {
        let ([first, _second], url) = start_proxies(&POOLER.address(), "lineage_pooled");
        let questions = count_questions(&first);
        let locks = process(&format!("{url}&connections=1"));
        assert_works(&locks).await;
        // A later login would learn of the upgrade by itself.
        timing::until("both have logged in", timing::timeout(), || {
            questions() >= 2
        })
        .await;
        sql.run("UPDATE cluster SET id = id + 1");
        if is_idle {
            skip(20).await;
        } else {
            assert_works(&locks).await;
        }
        // The only connection for requests sends this after any question that is due.
        locks.snapshot("later").await.unwrap();
        first.refuse();
        assert_works_soon(&locks).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_url_with_one_host_never_asks_for_a_lineage() {
    database("lineage_alone");
    for address in [SERVER.address(), POOLER.address()] {
        let host = Proxy::before(&address);
        let questions = count_questions(&host);
        let url = url(&host.address(), "lineage_alone") + "&listen=no";
        assert_works(&manager(&url)).await;
        assert_eq!(lockctl(&url, &["ls"]).code, SUCCESS);
        assert_eq!(questions(), 0);
    }
}

#[test]
fn lockctl_refuses_a_replaced_primary_and_doctor_says_what_each_host_is() {
    let (mut old, new) = start_pair();
    let alias = Proxy::before(&old.address());
    let [old_address, new_address] = [old.address(), new.address()];
    let old_first = url_of(&[&old_address, &new_address, &alias.address()], DATABASE);
    let new_first = url_of(&[&new_address, &old_address], DATABASE);
    let assert_doctor = |url: &str, start: &str| {
        let report = lockctl(url, &["doctor", "--json"]).json();
        let checks = report["servers"][0]["checks"].as_array().unwrap();
        let mut lines = checks.iter().map(|check| {
            let fields = ["topic", "state", "result"].map(|it| check[it].as_str().unwrap());
            fields.join(" ")
        });
        assert!(lines.any(|it| it.starts_with(start)), "{start}: {report}");
    };
    assert_doctor(&old_first, &format!("host good {new_address} is a standby"));
    assert_doctor(
        &old_first,
        &format!("host good {} leads to", alias.address()),
    );
    let healthy = lockctl(&old_first, &["ls"]);
    assert_eq!((healthy.code, &*healthy.complaints), (SUCCESS, ""));

    new.promote();
    let cause = format!("{new_address} is a primary on a later timeline than {old_address}");
    assert_doctor(&old_first, &format!("host bad {cause}"));
    for line in [
        "show boleto:1",
        "ls",
        "ls --interrupted --json",
        "results",
        "resolve boleto:1 --done",
    ] {
        let ran = lockctl(&old_first, &line.split(' ').collect::<Vec<_>>());
        assert_eq!((ran.code, &*ran.out), (NO_REPLY, ""), "{ran:?}");
        assert!(ran.complaints.contains(&cause), "{ran:?}");
    }
    assert_eq!(lockctl(&url(&old_address, DATABASE), &["ls"]).code, SUCCESS);
    let leader = lockctl(&new_first, &["show", "boleto:1"]);
    let warning = format!("warning: {old_address} is a primary on an earlier timeline");
    assert_eq!(leader.code, NOT_HELD, "{leader:?}");
    assert!(leader.complaints.contains(&warning), "{leader:?}");

    old.crash();
    assert_doctor(&new_first, &format!("host unknown {old_address} couldn't"));
    assert_eq!(lockctl(&new_first, &["doctor"]).code, PROBLEM);
    assert_eq!(lockctl(&new_first, &["ls"]).code, SUCCESS);
}
