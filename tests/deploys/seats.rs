//! "Pay, cancel and expire": the example's functions, with their rows and locks in PostgreSQL.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

#[path = "../../examples/seats/orders.rs"]
mod orders;
#[path = "../../examples/seats/shop.rs"]
mod shop;

use std::assert_matches;
use std::future::ready;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use examples::{Behavior, FakeBank};
use lockruntime::{LockError, LockManager, Resolution, Resolved};
use sqlx::query_as;
use tests::postgres::PostgresServer;
use tests::{Child, calls, timing};
use tests_postgres::{execute, pool};

use crate::bank::{Bank, Receipt};
use orders::{cancel, confirm, expire_holds, pay};
use shop::{Error, Shop};

const ANA: u64 = 1;
const BOB: u64 = 2;
const ORDER: u64 = 7;
const KEY: &str = "order:7";

static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&[]));

/// A shop in which Ana holds the only seat, and that hold has expired.
struct Site {
    shop: Shop,
    bank: FakeBank,
    /// The URLs of the rows, the locks and the bank.
    urls: [String; 3],
}

async fn open_shop([db, locks, bank]: [&str; 3], lease: Duration) -> Shop {
    let locks = LockManager::builder()
        .url(locks)
        .lease(lease)
        .build()
        .unwrap();
    calls::connect(&locks).await;
    Shop {
        db: pool(db, 4),
        bank: Bank::new(bank.to_owned(), timing::timeout()).unwrap(),
        locks,
    }
}

impl Site {
    async fn start() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("seats_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        SERVER.create(&name);
        let db = format!("postgres://postgres@{}/{name}", SERVER.address());
        execute(&db, include_str!("../../examples/seats/schema.sql")).await;
        execute(&db, "INSERT INTO shows VALUES (1, 4500, 1)").await;
        let bank = FakeBank::start("127.0.0.1:0", Duration::ZERO)
            .await
            .unwrap();
        let locks = tests::postgres::url(&SERVER.address(), &name);
        let shop = open_shop([&db, &locks, &bank.url()], timing::long_lease()).await;
        shop.hold(ANA, ORDER, 1).await.unwrap();
        execute(&db, "UPDATE orders SET expires = now()").await;
        let urls = [db, locks, bank.url()];
        Self { shop, bank, urls }
    }

    async fn pay(&self, user: u64) -> Result<Receipt, Error> {
        self.shop.locks.scope(pay(&self.shop, user, ORDER)).await
    }

    async fn cancel(&self, user: u64) -> Result<(), Error> {
        self.shop.locks.scope(cancel(&self.shop, user, ORDER)).await
    }

    /// The bank charges, and the payment gives up on its answer.
    async fn time_out(&self) {
        let mut impatient = self.shop.clone();
        impatient.bank = Bank::new(self.bank.url(), timing::lease()).unwrap();
        self.bank.plan(Behavior::NeverAnswer);
        let paid = self.shop.locks.scope(pay(&impatient, ANA, ORDER)).await;
        paid.unwrap_err();
        self.until_charged().await;
    }

    async fn until_charged(&self) {
        let is_charged = || !self.bank.charges_of(ORDER).is_empty();
        timing::until("the bank charges", timing::timeout(), is_charged).await;
    }

    /// Records an operator's answer, and writes no row.
    async fn resolve(&self, answer: Resolution<Receipt>) -> Resolved {
        let resolved = self.shop.locks.resolve(KEY, || ready(Ok::<_, ()>(answer)));
        resolved.await.unwrap().unwrap()
    }

    /// Runs the job, and then checks the order's state, the free seats and the number of charges.
    async fn assert_after_job(&self, expected: (&str, i64, usize)) {
        self.shop
            .locks
            .scope(expire_holds(&self.shop))
            .await
            .unwrap();
        let read = query_as("SELECT state, seats FROM orders, shows");
        let (state, seats): (String, i64) = read.fetch_one(&self.shop.db).await.unwrap();
        assert_eq!(
            (&*state, seats, self.bank.charges_of(ORDER).len()),
            expected
        );
    }

    async fn assert_protected_until_its_webhook(&self) {
        for error in [
            self.cancel(ANA).await.unwrap_err(),
            self.pay(ANA).await.unwrap_err(),
        ] {
            assert_matches!(error.downcast_ref(), Some(LockError::Interrupted { .. }));
        }
        self.assert_after_job(("held", 0, 1)).await;
        self.shop.hold(BOB, ORDER + 1, 1).await.unwrap_err();

        confirm(&self.shop, ORDER).await.unwrap();
        assert_eq!(self.pay(ANA).await.unwrap().cents, 4_500);
        self.assert_after_job(("paid", 0, 1)).await;
    }
}

#[tokio::test]
async fn a_paid_order_keeps_its_seat_and_answers_only_its_buyer() {
    let site = Site::start().await;
    site.shop.hold(ANA, ORDER, 1).await.unwrap();
    site.shop.hold(BOB, ORDER, 1).await.unwrap_err();
    site.pay(BOB).await.unwrap_err();
    site.cancel(BOB).await.unwrap_err();
    confirm(&site.shop, ORDER).await.unwrap_err();

    let receipt = site.pay(ANA).await.unwrap();
    assert_eq!(site.pay(ANA).await.unwrap().number, receipt.number);
    site.pay(BOB).await.unwrap_err();
    site.cancel(ANA).await.unwrap_err();
    confirm(&site.shop, ORDER).await.unwrap();
    site.assert_after_job(("paid", 0, 1)).await;
}

#[tokio::test]
async fn a_declined_order_is_freed_once_and_takes_no_later_payment() {
    let site = Site::start().await;
    site.bank.plan(Behavior::Decline);
    site.pay(ANA).await.unwrap_err();
    site.assert_after_job(("cancelled", 1, 0)).await;
    site.cancel(ANA).await.unwrap();
    site.pay(ANA).await.unwrap_err();
    site.assert_after_job(("cancelled", 1, 0)).await;
}

#[tokio::test]
async fn a_seat_stays_held_after_a_timeout() {
    let site = Site::start().await;
    site.time_out().await;
    site.assert_protected_until_its_webhook().await;
}

#[tokio::test]
async fn a_seat_stays_held_after_its_payer_is_killed() {
    if let Ok(urls) = std::env::var("SEATS_PAYER") {
        let urls: Vec<_> = urls.split(' ').collect();
        let shop = open_shop(urls.try_into().unwrap(), timing::crash_lease()).await;
        let paid = shop.locks.scope(pay(&shop, ANA, ORDER)).await;
        panic!("the payer wasn't killed: {paid:?}");
    }
    let site = Site::start().await;
    site.bank.plan(Behavior::NeverAnswer);
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([
        "--exact",
        "seats::a_seat_stays_held_after_its_payer_is_killed",
    ]);
    command
        .env("SEATS_PAYER", site.urls.join(" "))
        .stdout(Stdio::null());
    let mut payer = Child::start(command).unwrap();
    site.until_charged().await;
    payer.kill();
    site.assert_after_job(("held", 0, 1)).await;

    let is_free = async || site.shop.locks.snapshot(KEY).await.unwrap().held.is_none();
    timing::until_async("its lease ends", is_free).await;
    site.assert_protected_until_its_webhook().await;
}

#[tokio::test]
async fn a_webhook_that_overtakes_the_banks_answer_saves_the_row_and_asks_to_be_repeated() {
    let site = Site::start().await;
    site.bank.plan(Behavior::NeverAnswer);
    let webhook = async {
        site.until_charged().await;
        confirm(&site.shop, ORDER).await.unwrap_err();
        site.assert_after_job(("paid", 0, 1)).await;
    };
    tokio::select! {
        paid = site.pay(ANA) => panic!("the bank has answered: {paid:?}"),
        () = webhook => {}
    }
    // That payment was dropped. This call queues behind its release, and finds its mark.
    site.cancel(ANA).await.unwrap_err();
    confirm(&site.shop, ORDER).await.unwrap();
    site.pay(ANA).await.unwrap();
    site.assert_after_job(("paid", 0, 1)).await;
}

/// The webhook of a declined attempt arrives after a second one has charged and timed out.
async fn check_late_decline(site: Site) {
    site.bank.plan(Behavior::Decline);
    site.pay(ANA).await.unwrap_err();
    site.time_out().await;

    // While the bank's lookup still lags, the webhook changes nothing.
    let lagging = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let mut shop = site.shop.clone();
    shop.bank = Bank::new(lagging.url(), timing::timeout()).unwrap();
    confirm(&shop, ORDER).await.unwrap_err();
    site.assert_protected_until_its_webhook().await;
}

#[tokio::test]
async fn the_late_webhook_of_a_decline_permits_no_second_charge() {
    check_late_decline(Site::start().await).await;
}

#[tokio::test]
async fn the_late_webhook_of_a_decline_permits_no_second_charge_on_redis() {
    let redis = tests::RedisServer::start_durable();
    let mut site = Site::start().await;
    site.shop.locks = calls::patient(redis.manager_builder()).build().unwrap();
    calls::connect(&site.shop.locks).await;
    check_late_decline(site).await;
}

#[tokio::test]
async fn a_mark_that_is_resolved_as_done_keeps_the_seat_even_without_its_row() {
    let site = Site::start().await;
    site.time_out().await;
    let receipt = Receipt {
        number: 1,
        cents: 4_500,
    };
    assert_eq!(
        site.resolve(Resolution::Done(receipt)).await,
        Resolved::Done
    );
    site.cancel(ANA).await.unwrap_err();
    site.assert_after_job(("held", 0, 1)).await;
}

#[tokio::test]
async fn a_mark_that_is_resolved_as_not_done_lets_the_hold_expire() {
    let site = Site::start().await;
    site.bank.plan(Behavior::Fail);
    site.pay(ANA).await.unwrap_err();
    site.assert_after_job(("held", 0, 0)).await;
    assert_eq!(site.resolve(Resolution::NotDone).await, Resolved::NotDone);
    site.assert_after_job(("cancelled", 1, 0)).await;
}

#[tokio::test]
async fn the_late_write_of_an_earlier_cancellation_frees_no_seat() {
    let site = Site::start().await;
    let earlier = site.shop.locks.lock(KEY).acquire().await.unwrap();
    let token = earlier.fencing_token();
    earlier.release().await.unwrap();
    site.time_out().await;
    site.shop.free_seat(ANA, ORDER, token).await.unwrap_err();
    site.assert_after_job(("held", 0, 1)).await;
}
