//! A call that refuses only starts once the standbys have its mark.

pub(super) mod absences;
mod rivals;
mod shutdown;
mod transactions;

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{LockError, LockManager, OnInterrupted, start_effect};
use tests::fault::{Close, Flow, Proxy, Trap};
use tests::lookups::Lookups;
use tests::postgres::{DATABASE, PostgresServer, ROLE, url};
use tests::{logs, timing};

use super::{LONG, SERVER, assert_works, builder, database, manager};

/// The `wait` of a call that is expected to give up.
const BRIEFLY: Duration = Duration::from_millis(1_500);

/// A primary, and an asynchronous standby named `ha` behind a link that can fail.
struct Site {
    primary: PostgresServer,
    standby: PostgresServer,
    link: Proxy,
}

impl Site {
    fn start(has_slot: bool) -> Self {
        let primary = PostgresServer::start(&["wal_level=logical"]);
        let link = Proxy::before(&primary.address());
        let standby = primary.standby("ha", has_slot, link.port());
        Self {
            primary,
            standby,
            link,
        }
    }

    fn url(&self) -> String {
        url(&self.primary.address(), DATABASE)
    }

    /// The standby stays connected, but receives nothing.
    fn hold_link(&self) {
        self.link.flow(Flow::Pass, Flow::Hold);
    }

    fn close_link(&self) {
        self.link.refuse();
        self.link.cut(Close::Reset);
        let is_gone = "NOT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = 'ha')";
        self.primary.sql("postgres").until(is_gone);
    }

    /// What the link still holds is lost with the primary.
    fn fail_over(&mut self) {
        self.primary.crash();
        self.link.cut(Close::Reset);
        self.standby.promote();
    }

    async fn await_marks(&self, count: u32) {
        let mut sql = self.primary.sql(DATABASE);
        let has_them = || sql.value::<u32>("SELECT count(*) FROM lockruntime.marks") == count;
        timing::until("the calls have their marks", timing::timeout(), has_them).await;
    }
}

#[derive(Clone, Default)]
struct Bank(Arc<AtomicU32>);

impl Bank {
    fn charges(&self) -> u32 {
        self.0.load(SeqCst)
    }

    async fn pay(&self, locks: &LockManager, key: &str, wait: Duration) -> Result<(), LockError> {
        let once = locks
            .lock(lockruntime::raw(key))
            .wait(wait)
            .once(Duration::MAX);
        let call = once
            .on_interrupted(OnInterrupted::RefuseAfter(
                lockruntime::EffectStart::AtStartEffect,
            ))
            .run(async || {
                start_effect();
                Ok::<_, ()>(self.0.fetch_add(1, SeqCst))
            });
        call.await.map(drop)
    }

    async fn assert_pays(&self, locks: &LockManager) {
        let before = self.charges();
        let key = format!("paid:{}", rand::random::<u64>());
        timing::soon("it pays", self.pay(locks, &key, LONG))
            .await
            .unwrap();
        assert_eq!(self.charges(), before + 1);
    }

    /// Asserts that a payment fails before its function, and leaves no mark. Returns the message.
    async fn assert_paused(&self, locks: &LockManager) -> String {
        let before = self.charges();
        let error = self.pay(locks, "paused", BRIEFLY).await.unwrap_err();
        assert_matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::NotReplicated);
        assert_eq!(self.charges(), before);
        assert_eq!(locks.mark_ttl("paused").await.unwrap(), None);
        format!("{error:#}")
    }
}

/// A manager whose calls give up within their `wait`.
fn impatient(url: &str) -> lockruntime::LockManagerBuilder {
    builder(url).release_timeout(timing::millis(1_000))
}

/// Counts the requests whose SQL contains this text.
fn count_requests(proxy: &Proxy, text: &'static str) -> (Arc<AtomicU32>, Trap) {
    let count = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&count);
    let trap = proxy.swallow_requests(move |request| {
        let matches = request.arguments().iter().any(|sql| sql.contains(text));
        counted.fetch_add(u32::from(matches), SeqCst);
        false
    });
    (count, trap)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_to_a_lagging_standby_pays_no_key_twice_although_a_reader_confirms() {
    let mut site = Site::start(true);
    let _reader = site.primary.standby("reader", true, site.primary.port());
    let bank = Bank::default();
    let first = manager(&site.url());
    let keys: Vec<_> = (0..40).map(|number| format!("boleto:{number}")).collect();
    let (early, late) = keys.split_at(20);
    site.link.delay(timing::millis(50));
    for paid in join_all(early.iter().map(|key| bank.pay(&first, key, LONG))).await {
        paid.unwrap();
    }
    site.hold_link();
    let first = impatient(&site.url()).build().unwrap();
    join_all(late.iter().map(|key| bank.pay(&first, key, BRIEFLY))).await;
    site.fail_over();

    // A lost release leaves its lock, which the operator may end as the lease would.
    site.standby
        .sql(DATABASE)
        .run("DELETE FROM lockruntime.holders");
    let second = manager(&url(&site.standby.address(), DATABASE));
    for retry in join_all(keys.iter().map(|key| bank.pay(&second, key, LONG))).await {
        assert_matches!(retry, Ok(()) | Err(LockError::Interrupted { .. }));
    }
    assert_eq!(bank.charges(), 40);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_only_affects_new_payments_and_is_logged_once_also_behind_a_pooler() {
    let site = Site::start(true);
    let pooler = site.primary.pooler(&[ROLE]);
    let url = url(&pooler.address(), DATABASE) + "&listen=no";
    let locks = impatient(&url).build().unwrap();
    let bank = Bank::default();
    bank.pay(&locks, "first", LONG).await.unwrap();
    site.hold_link();
    for _ in 0..2 {
        let message = bank.assert_paused(&locks).await;
        assert!(message.contains("the standby ha_slot lacks"), "{message}");
    }
    let warnings = logs::warnings_about(&[&pooler.address()]);
    let reports: Vec<_> = warnings
        .iter()
        .filter(|it| it.contains("are paused"))
        .collect();
    assert_matches!(&reports[..], [one] if one.contains("add ha_slot to LOCK_NEVER_PROMOTED"));

    bank.pay(&locks, "first", LONG).await.unwrap();
    assert_works(&locks).await;
    let repeats = locks
        .lock("job")
        .once(LONG)
        .on_interrupted(OnInterrupted::Run);
    repeats
        .run(async || Ok::<_, ()>(()))
        .await
        .unwrap()
        .unwrap();
    for exempt in [
        builder(&url).durability(lockruntime::Durability::Off),
        builder(&url).never_promoted(["other", "ha_slot"]),
        builder(&url).never_promoted(["*"]),
    ] {
        bank.assert_pays(&exempt.build().unwrap()).await;
    }

    let recover = async {
        site.await_marks(1).await;
        site.link.heal();
    };
    tokio::join!(bank.assert_pays(&locks), recover);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unused_slot_pauses_payments_unless_another_standby_is_connected_or_it_is_dropped() {
    let site = Site::start(true);
    let locks = impatient(&site.url()).build().unwrap();
    let bank = Bank::default();
    // Neither a reader of changes nor a backup stands in for the standby.
    let _changes = site.primary.reader_of_changes();
    let mut sql = site.primary.sql("postgres");
    sql.run("SELECT pg_create_physical_replication_slot('barman', true)");
    bank.assert_pays(&locks).await;
    site.close_link();
    let message = bank.assert_paused(&locks).await;
    assert!(
        message.contains("pg_drop_replication_slot('ha_slot')"),
        "{message}"
    );

    let _other = site.primary.standby("other", true, site.primary.port());
    bank.assert_pays(&locks).await;
    let locks = impatient(&site.url())
        .never_promoted(["other_slot"])
        .build()
        .unwrap();
    bank.assert_paused(&locks).await;
    sql.run("SELECT pg_drop_replication_slot('ha_slot')");
    bank.assert_pays(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_backup_tool_neither_pauses_payments_nor_confirms_for_a_standby() {
    let site = Site::start(true);
    let link = Proxy::before(&site.primary.address());
    let _tool = site.primary.standby("pgmoneta", true, link.port());
    let locks = impatient(&site.url()).build().unwrap();
    let bank = Bank::default();
    link.flow(Flow::Pass, Flow::Hold);
    bank.assert_pays(&locks).await;
    link.heal();
    site.close_link();
    bank.assert_paused(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slot_that_has_been_unused_for_five_minutes_stops_counting() {
    // PostgreSQL 17 added the column, so this imitates it on every version.
    let slots = "
        CREATE TABLE absence AS SELECT interval '290 s' AS length; GRANT SELECT ON absence TO PUBLIC;
        CREATE FUNCTION pg_get_replication_slots() RETURNS TABLE (
            slot_name name, datoid oid, temporary boolean, active_pid integer, restart_lsn pg_lsn, wal_status text, inactive_since timestamptz)
        LANGUAGE sql AS $$ SELECT 'old'::name, NULL::oid, false, NULL::integer, '0/1'::pg_lsn, 'reserved', now() - length FROM absence $$";
    let locks = impatient(&super::imitate("absent", slots)).build().unwrap();
    let bank = Bank::default();
    bank.assert_paused(&locks).await;
    SERVER
        .sql("absent")
        .run("UPDATE absence SET length = '5 min'");
    bank.assert_pays(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slot_that_the_server_has_invalidated_pauses_nothing_after_a_restart() {
    let mut server = PostgresServer::start(&[]);
    let mut sql = server.sql(DATABASE);
    if sql.value::<u32>("SHOW server_version_num") >= 180_000 {
        sql.run("SELECT pg_create_physical_replication_slot('old', true)");
        server.set("idle_replication_slot_timeout", "1s");
        timing::block_until("the slot is lost", timing::timeout(), || {
            sql.run("CHECKPOINT; SELECT wal_status FROM pg_replication_slots") == ["lost"]
        });
    } else {
        // This is what PostgreSQL 18 shows: the slot has kept its position, and has no date.
        sql.run(&format!(
            "CREATE FUNCTION pg_get_replication_slots() RETURNS TABLE (
                 slot_name name, datoid oid, temporary boolean, active_pid integer, restart_lsn pg_lsn, wal_status text)
             LANGUAGE sql AS $$ SELECT 'old'::name, NULL::oid, false, NULL::integer, '0/1'::pg_lsn, 'lost' $$;
             ALTER DATABASE {DATABASE} SET search_path = public, pg_catalog"
        ));
    }
    server.crash();
    server.restart();
    let locks = manager(&url(&server.address(), DATABASE));
    Bank::default().assert_pays(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_without_a_slot_fails_payments_until_the_role_can_see_it() {
    let site = Site::start(false);
    let locks = impatient(&site.url()).build().unwrap();
    let bank = Bank::default();
    let error = timing::soon("it fails", bank.pay(&locks, "hidden", LONG * 10)).await;
    let error = error.unwrap_err();
    assert!(
        !error.is_safe_to_retry() && bank.charges() == 0,
        "{error:#}"
    );
    for fix in [
        "give it a slot",
        "pg_read_all_stats",
        "add ha to LOCK_NEVER_PROMOTED",
    ] {
        assert!(format!("{error:#}").contains(fix), "{error:#}");
    }
    site.primary
        .sql("postgres")
        .run(&format!("GRANT pg_read_all_stats TO {ROLE}"));
    bank.assert_pays(&locks).await;
    site.hold_link();
    bank.assert_paused(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_synchronous_commit_is_enough_unless_a_reader_of_changes_could_have_confirmed_it() {
    let site = Site::start(true);
    let _synchronous = site.primary.standby("near", false, site.primary.port());
    site.primary.set("synchronous_standby_names", "near");
    site.hold_link();
    let _changes = site.primary.reader_of_changes();
    let locks = impatient(&site.url()).build().unwrap();
    let bank = Bank::default();
    bank.assert_pays(&locks).await;

    site.primary
        .sql("postgres")
        .run(&format!("GRANT pg_read_all_stats TO {ROLE}"));
    site.primary.set("synchronous_standby_names", "ANY 1 (*)");
    bank.assert_paused(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_is_not_synchronous_if_the_setting_changes_before_the_first_look() {
    let site = Site::start(true);
    let proxy = Proxy::before(&site.primary.address());
    let locks = manager(&url(&proxy.address(), DATABASE));
    let bank = Bank::default();
    bank.assert_pays(&locks).await;
    site.hold_link();
    let mut sql = site.primary.sql(DATABASE);
    let (looks, _trap) = count_requests(&proxy, "pg_get_replication_slots");
    let assert_waits = async || {
        let before = looks.load(SeqCst);
        let has_decided = || looks.load(SeqCst) > before + 3 || bank.charges() > 1;
        timing::until("it looks again", timing::timeout(), has_decided).await;
        assert_eq!(bank.charges(), 1);
    };

    // Clearing the setting releases a commit that waits.
    site.primary.set("synchronous_standby_names", "ha");
    let clear = async {
        let is_waiting =
            "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')";
        timing::until("it commits", timing::timeout(), || {
            sql.run(is_waiting) == ["t"]
        })
        .await;
        site.primary.set("synchronous_standby_names", "");
        assert_waits().await;
    };
    tokio::select! {
        paid = bank.pay(&locks, "cleared", LONG) => panic!("{paid:?}"),
        () = clear => {}
    }
    site.await_marks(0).await;

    // Setting it makes no earlier commit wait.
    let set = async {
        proxy.flow(Flow::Pass, Flow::Hold);
        site.await_marks(1).await;
        site.primary.set("synchronous_standby_names", "ha");
        proxy.flow(Flow::Pass, Flow::Pass);
        assert_waits().await;
    };
    tokio::select! {
        paid = bank.pay(&locks, "set", LONG) => panic!("{paid:?}"),
        () = set => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_waits_during_a_failover_takes_a_new_mark_on_the_new_primary() {
    let mut site = Site::start(true);
    let hosts = format!("{},{}", site.primary.address(), site.standby.address());
    let locks = manager(&url(&hosts, DATABASE));
    Bank::default().assert_pays(&locks).await;
    site.hold_link();
    let port = site.standby.port();
    let payment = tokio::spawn(async move {
        let once = locks.lock("boleto:42").once(Duration::MAX);
        let count_marks = async || {
            let mut sql = tests::postgres::Sql::connect(port, "postgres", DATABASE).unwrap();
            let own = "SELECT count(*) FROM lockruntime.marks WHERE id = (
                           SELECT id FROM lockruntime.locks WHERE convert_from(key, 'UTF8') LIKE '%boleto:42')";
            Ok::<u32, ()>(sql.value(own))
        };
        once.on_interrupted(OnInterrupted::RefuseAfter(
            lockruntime::EffectStart::AtStartEffect,
        ))
        .run(count_marks)
        .await
    });
    site.await_marks(1).await;
    site.fail_over();
    let marks = timing::soon("it pays", payment).await.unwrap();
    assert_eq!(marks.unwrap().unwrap().value, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lone_server_gets_one_look_a_second_and_an_idle_process_sends_none() {
    database("lone");
    let proxy = Proxy::before(&SERVER.address());
    let (looks, _trap) = count_requests(&proxy, "pg_get_replication_slots");
    let locks = manager(&url(&proxy.address(), "lone"));
    let bank = Bank::default();
    let start = std::time::Instant::now();
    for _ in 0..200 {
        bank.assert_pays(&locks).await;
    }
    let sent = looks.load(SeqCst);
    assert!(u64::from(sent) <= start.elapsed().as_secs() + 1, "{sent}");
    timing::pass(Duration::from_millis(1_500)).await;
    assert_eq!(looks.load(SeqCst), sent);
    // The last look is too old now.
    bank.assert_pays(&locks).await;
    assert_eq!(looks.load(SeqCst), sent + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_payments_share_their_looks() {
    const CALLS: u32 = 200;
    let site = Site::start(true);
    site.primary.set("synchronous_standby_names", "ha");
    let proxy = Proxy::before(&site.primary.address());
    let (looks, _trap) = count_requests(&proxy, "pg_get_replication_slots");
    let locks = manager(&url(&proxy.address(), DATABASE));
    let bank = Bank::default();
    let pay = async |number| {
        bank.pay(&locks, &format!("shared:{number}"), LONG)
            .await
            .unwrap()
    };
    join_all((0..CALLS).map(pay)).await;
    assert!(looks.load(SeqCst) < CALLS / 2, "{looks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_that_sees_no_sessions_still_pays_and_waits_for_slots() {
    let site = Site::start(true);
    let mut sql = site.primary.sql(DATABASE);
    sql.run(
        "REVOKE EXECUTE ON FUNCTION pg_stat_get_activity, pg_stat_get_progress_info FROM PUBLIC",
    );
    let locks = impatient(&site.url()).build().unwrap();
    let bank = Bank::default();
    bank.assert_pays(&locks).await;
    site.hold_link();
    bank.assert_paused(&locks).await;

    sql.run("REVOKE EXECUTE ON FUNCTION pg_get_replication_slots FROM PUBLIC");
    let error = bank.pay(&locks, "blind", LONG).await.unwrap_err();
    assert!(
        format!("{error:#}").contains("GRANT EXECUTE ON FUNCTION pg_get_replication_slots"),
        "{error:#}"
    );
}
