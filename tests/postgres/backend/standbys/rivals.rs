//! Before a payment goes without a standby, the manager asks whether that one has been promoted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use tests::fault::{Proxy, Trap};
use tests::postgres::{DATABASE, PostgresServer, ROLE, url};
use tests::{logs, timing};

use super::absences::{process, skip};
use super::{Bank, Site, impatient};
use crate::backend::doctor::assert_check;

impl Site {
    fn url_of_both(&self) -> String {
        let hosts = format!("{},{}", self.primary.address(), self.standby.address());
        url(&hosts, DATABASE)
    }

    #[track_caller]
    fn assert_names_rival(&self, message: &str) {
        let cause = format!("{} is a primary too", self.standby.address());
        assert!(message.contains(&cause), "{message}");
    }
}

/// Counts how often the manager asks this host which server it is.
fn count_questions(host: &Proxy) -> (Arc<AtomicU32>, Trap) {
    let count = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&count);
    let trap = host.swallow_requests(move |request| {
        let is_question = |sql: &String| sql.contains("is_replica") && !sql.contains("slot");
        let matches = request.arguments().iter().any(is_question);
        counted.fetch_add(u32::from(matches), SeqCst);
        false
    });
    (count, trap)
}

#[tokio::test]
async fn payments_on_a_replaced_primary_stay_paused_until_only_one_primary_is_left() {
    let mut site = Site::start(true);
    let locks = process(&site.url_of_both());
    let bank = Bank::default();
    bank.assert_pays(&locks).await;
    site.close_link();
    site.standby.promote();
    site.assert_names_rival(&bank.assert_paused(&locks).await);
    skip(300).await;
    site.assert_names_rival(&bank.assert_paused(&locks).await);
    let warnings = logs::warnings_about(&[&site.standby.address()]);
    let reports = warnings.iter().filter(|it| it.contains("a primary too"));
    assert_eq!(reports.count(), 1, "{warnings:?}");
    site.assert_names_rival(&assert_check(&site.url_of_both(), "standbys", "warning "));

    site.standby.crash();
    skip(10).await;
    bank.assert_pays(&locks).await;
}

#[tokio::test]
async fn a_later_promotion_stops_the_next_payment_of_a_process_that_was_idle() {
    let site = Site::start(true);
    let bank = Bank::default();
    let locks = site.give_up_standby(&site.url_of_both(), &bank).await;
    site.standby.promote();
    skip(13).await;
    site.assert_names_rival(&bank.assert_paused(&locks).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_process_finds_the_other_primary_although_a_second_standby_confirms() {
    let site = Site::start(true);
    let _second = site.primary.standby("second", true, site.primary.port());
    site.close_link();
    site.standby.promote();
    let locks = impatient(&site.url_of_both()).build().unwrap();
    site.assert_names_rival(&Bank::default().assert_paused(&locks).await);
}

#[tokio::test]
async fn a_silent_host_stops_no_payment_and_hides_no_other_primary() {
    let site = Site::start(true);
    let silent = Proxy::before(&site.standby.address());
    silent.black_hole();
    let hosts = [
        site.primary.address(),
        silent.address(),
        site.standby.address(),
    ];
    let bank = Bank::default();
    let url = url(&hosts.join(","), DATABASE);
    let locks = site.give_up_standby(&url, &bank).await;
    // This wait is shorter than the time that the silent host gets.
    skip(60).await;
    let wait = Duration::from_millis(1_500);
    bank.pay(&locks, "hurried", wait).await.unwrap();

    site.standby.promote();
    skip(60).await;
    site.assert_names_rival(&bank.assert_paused(&locks).await);
}

#[tokio::test]
async fn a_known_rival_that_goes_silent_stays_one_despite_a_short_connect_timeout() {
    let site = Site::start(true);
    let rival = Proxy::before(&site.standby.address());
    let hosts = format!("{},{}", site.primary.address(), rival.address());
    let url = url(&hosts, DATABASE) + "&connect_timeout=1";
    let bank = Bank::default();
    let locks = site.give_up_standby(&url, &bank).await;
    site.standby.promote();
    skip(13).await;
    assert!(bank.assert_paused(&locks).await.contains("a primary too"));
    rival.black_hole();
    skip(13).await;
    assert!(bank.assert_paused(&locks).await.contains("a primary too"));
}

#[tokio::test]
async fn a_rival_stays_one_while_it_is_read_only_or_has_no_free_connection() {
    let mut site = Site::start(true);
    let bank = Bank::default();
    let locks = site.give_up_standby(&site.url_of_both(), &bank).await;
    site.standby.promote();
    let mut sql = site.standby.sql("postgres");
    sql.run(&format!(
        "ALTER ROLE {ROLE} SET default_transaction_read_only = on"
    ));
    skip(13).await;
    site.assert_names_rival(&bank.assert_paused(&locks).await);

    sql.run(&format!("ALTER ROLE {ROLE} CONNECTION LIMIT 0"));
    for _ in 0..2 {
        skip(300).await;
        let message = bank.assert_paused(&locks).await;
        site.assert_names_rival(&message);
        assert!(message.contains("too many connections"), "{message}");
    }
    site.standby.crash();
    skip(10).await;
    bank.assert_pays(&locks).await;
}

#[tokio::test]
async fn a_standby_that_has_only_run_out_of_connections_pauses_nothing() {
    let primary = PostgresServer::start(&[]);
    let mut sql = primary.sql("postgres");
    sql.run(&format!("ALTER ROLE {ROLE} CONNECTION LIMIT 0"));
    let mut full = primary.standby("full", true, primary.port());
    let _other = primary.standby("other", true, primary.port());
    // It returns without its link, and so keeps the limit that the primary then lifts.
    full.crash();
    full.write("postgresql.auto.conf", "");
    full.restart();
    sql.run(&format!("ALTER ROLE {ROLE} CONNECTION LIMIT -1"));
    let url = url(
        &format!("{},{}", primary.address(), full.address()),
        DATABASE,
    );
    let doctor = tests::lockctl::lockctl(&url, &["doctor"]);
    assert!(doctor.out.contains("too many connections"), "{doctor:?}");
    Bank::default().assert_pays(&process(&url)).await;
}

#[tokio::test]
async fn an_old_primary_that_was_made_read_only_is_no_rival() {
    let site = Site::start(true);
    let mut sql = site.standby.sql("postgres");
    sql.run("SELECT pg_create_physical_replication_slot('old')");
    site.close_link();
    site.standby.promote();
    site.primary.set("default_transaction_read_only", "on");
    Bank::default()
        .assert_pays(&process(&site.url_of_both()))
        .await;
}

#[tokio::test]
async fn a_read_only_primary_that_hides_its_timeline_is_a_rival() {
    let site = Site::start(true);
    let bank = Bank::default();
    let locks = site.give_up_standby(&site.url_of_both(), &bank).await;
    site.standby.promote();
    site.standby.sql(DATABASE).run(&format!(
        "REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC;
         ALTER ROLE {ROLE} SET default_transaction_read_only = on"
    ));
    skip(13).await;
    site.assert_names_rival(&bank.assert_paused(&locks).await);
}

#[tokio::test]
async fn a_rival_of_another_cluster_is_named_as_such() {
    let stranger = PostgresServer::start_unrelated();
    let site = Site::start(true);
    site.close_link();
    let hosts = format!("{},{}", site.primary.address(), stranger.address());
    let message = Bank::default()
        .assert_paused(&process(&url(&hosts, DATABASE)))
        .await;
    let cause = format!("{} is the primary of another cluster", stranger.address());
    assert!(message.contains(&cause), "{message}");
}

#[tokio::test]
async fn a_second_address_of_the_primary_is_no_rival_and_is_asked_every_ten_seconds() {
    let site = Site::start(true);
    let alias = Proxy::before(&site.primary.address());
    let (questions, _trap) = count_questions(&alias);
    let hosts = format!("{},{}", site.primary.address(), alias.address());
    let url = url(&hosts, DATABASE);
    let bank = Bank::default();
    bank.assert_pays(&process(&url)).await;
    assert_eq!(questions.load(SeqCst), 0, "no standby is away");

    let locks = site.give_up_standby(&url, &bank).await;
    let before = questions.load(SeqCst);
    let start = tokio::time::Instant::now();
    for round in 1..=3 {
        skip(10).await;
        bank.assert_pays(&locks).await;
        let has_asked = || questions.load(SeqCst) >= before + round;
        timing::until("it asks again", timing::timeout(), has_asked).await;
        for _ in 0..5 {
            bank.assert_pays(&locks).await;
        }
    }
    let asked = u64::from(questions.load(SeqCst) - before);
    let most = start.elapsed().as_secs() / 10 + 1;
    assert!(asked <= most, "{asked} of {most}");
}

#[tokio::test]
async fn a_url_with_one_host_asks_nobody() {
    let site = Site::start(true);
    let host = Proxy::before(&site.primary.address());
    let (questions, _trap) = count_questions(&host);
    let url = url(&host.address(), DATABASE);
    site.give_up_standby(&url, &Bank::default()).await;
    assert_eq!(questions.load(SeqCst), 0);
}
