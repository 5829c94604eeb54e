//! For how long a standby that is away pauses payments. The servers are real, and the manager's
//! clock skips the minutes.

use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::testing::TestLocks;
use tests::postgres::{DATABASE, ROLE, url};

use super::{Bank, Site, impatient};

/// A manager that runs on the test's thread, and so has the clock that [`skip`] moves.
pub(crate) fn process(url: &str) -> LockManager {
    let locks = TestLocks::with(|_in_memory| impatient(url));
    locks.unwrap().manager().clone()
}

pub(crate) async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

impl Site {
    /// Returns a manager that has stopped waiting for the standby.
    pub(super) async fn give_up_standby(&self, url: &str, bank: &Bank) -> LockManager {
        let locks = process(url);
        self.close_link();
        bank.assert_paused(&locks).await;
        skip(300).await;
        bank.assert_pays(&locks).await;
        locks
    }

    fn await_standby(&self) {
        let mut sql = self.primary.sql("postgres");
        let now: String = sql.value("SELECT pg_current_wal_flush_lsn()");
        sql.until(&format!(
            "EXISTS (SELECT FROM pg_replication_slots WHERE restart_lsn >= '{now}')"
        ));
    }

    /// Like a cluster manager, it keeps a slot for the old primary on the standby.
    fn fail_over_with_slot(&mut self) -> String {
        let mut sql = self.standby.sql("postgres");
        sql.run("SELECT pg_create_physical_replication_slot('old', true)");
        self.fail_over();
        url(&self.standby.address(), DATABASE)
    }

    /// Starts the old primary as a standby, without rewinding it.
    fn rejoin(&mut self) {
        let port = self.standby.port();
        let settings = format!(
            "primary_conninfo = 'host=127.0.0.1 port={port} user=postgres application_name=old'
             primary_slot_name = 'old'"
        );
        self.primary.write("postgresql.auto.conf", &settings);
        self.primary.write("standby.signal", "");
        self.primary.restart();
    }
}

#[tokio::test]
async fn an_absence_ends_after_five_minutes_of_this_process_and_a_new_one_waits_again() {
    let site = Site::start(true);
    let locks = process(&site.url());
    let bank = Bank::default();
    site.close_link();
    bank.assert_paused(&locks).await;
    skip(240).await;
    bank.assert_paused(&locks).await;
    skip(60).await;
    bank.assert_pays(&locks).await;

    let message = bank.assert_paused(&process(&site.url())).await;
    for advice in ["new process", "lockctl record", "cluster manager"] {
        assert!(message.contains(advice), "{message}");
    }
}

#[tokio::test]
async fn a_standby_that_came_and_went_while_the_process_was_idle_starts_afresh() {
    let site = Site::start(true);
    let bank = Bank::default();
    let locks = site.give_up_standby(&site.url(), &bank).await;
    site.link.heal();
    site.await_standby();
    site.close_link();
    skip(2).await;
    bank.assert_paused(&locks).await;
}

#[tokio::test]
async fn a_standby_that_always_lags_under_steady_load_starts_afresh() {
    let site = Site::start(true);
    let bank = Bank::default();
    let locks = site.give_up_standby(&site.url(), &bank).await;
    site.link.heal();
    site.link.delay(Duration::from_millis(50));
    site.await_standby();
    skip(2).await;
    // These writes keep the standby behind the position of each previous look.
    let load = async {
        loop {
            super::assert_works(&locks).await;
        }
    };
    let payments = async {
        for _ in 0..5 {
            bank.assert_pays(&locks).await;
        }
        site.close_link();
        bank.assert_paused(&locks).await;
    };
    tokio::select! {
        () = load => {}
        () = payments => {}
    }
}

#[tokio::test]
async fn the_old_primarys_slot_counts_for_30_s_from_the_first_look() {
    let mut site = Site::start(true);
    let locks = process(&site.fail_over_with_slot());
    let bank = Bank::default();
    skip(60).await;
    let message = bank.assert_paused(&locks).await;
    assert!(message.contains("old hasn't followed"), "{message}");
    skip(30).await;
    bank.assert_pays(&locks).await;
}

#[tokio::test]
async fn an_old_primary_that_has_followed_counts_for_five_minutes_again() {
    let mut site = Site::start(true);
    let locks = process(&site.fail_over_with_slot());
    let bank = Bank::default();
    bank.assert_paused(&locks).await;
    let mut sql = site.standby.sql("postgres");
    let now: String = sql.value("SELECT pg_current_wal_flush_lsn()");
    site.primary.copy_data(&site.standby);
    site.rejoin();
    sql.until(&format!(
        "EXISTS (SELECT FROM pg_replication_slots WHERE restart_lsn >= '{now}')"
    ));
    site.primary.crash();
    sql.until("NOT EXISTS (SELECT FROM pg_stat_replication)");
    bank.assert_paused(&locks).await;
    skip(60).await;
    let message = bank.assert_paused(&locks).await;
    assert!(message.contains("old is away"), "{message}");
}

#[tokio::test]
async fn a_crash_is_no_promotion() {
    let mut site = Site::start(true);
    site.close_link();
    site.primary.sql("postgres").run("CHECKPOINT");
    site.primary.crash();
    site.primary.restart();
    let locks = process(&site.url());
    let bank = Bank::default();
    bank.assert_paused(&locks).await;
    skip(60).await;
    bank.assert_paused(&locks).await;
}

#[tokio::test]
async fn a_diverged_standby_confirms_nothing_and_its_attempts_restart_nothing() {
    let mut site = Site::start(true);
    let mut old = site.primary.sql(DATABASE);
    // A standby only reports its position if that is in the segment where it has diverged.
    old.run("SELECT pg_switch_wal()");
    old.run("CREATE TABLE batch (line text)");
    site.await_standby();
    site.hold_link();
    old.run("INSERT INTO batch SELECT repeat('x', 1000) FROM generate_series(1, 6000)");
    let url = site.fail_over_with_slot();
    site.rejoin();
    let mut sql = site.standby.sql("postgres");
    sql.until(
        "EXISTS (SELECT FROM pg_replication_slots WHERE restart_lsn > pg_current_wal_flush_lsn())",
    );
    sql.run(&format!("GRANT pg_read_all_stats TO {ROLE}"));
    let locks = process(&url);
    let bank = Bank::default();
    bank.assert_paused(&locks).await;
    skip(30).await;
    bank.assert_pays(&locks).await;

    // The primary passes the position that the diverged standby has reported.
    sql.run("CREATE TABLE batch AS SELECT repeat('x', 1000) FROM generate_series(1, 7000)");
    skip(2).await;
    bank.assert_pays(&locks).await;
}

#[tokio::test]
async fn a_role_that_cannot_see_a_promotion_pays_after_five_minutes() {
    let mut site = Site::start(true);
    let url = site.fail_over_with_slot();
    let mut sql = site.standby.sql(DATABASE);
    sql.run("REVOKE EXECUTE ON FUNCTION pg_last_wal_receive_lsn FROM PUBLIC");
    let locks = process(&url);
    let bank = Bank::default();
    let message = bank.assert_paused(&locks).await;
    assert!(message.contains("old is away"), "{message}");
    skip(300).await;
    bank.assert_pays(&locks).await;
}
