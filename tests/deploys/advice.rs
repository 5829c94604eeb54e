//! The programs and steps that our messages and pages advise, each against the failure that it must
//! survive, with its locks in Redis and in PostgreSQL.

use std::assert_matches;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use examples::{Behavior, FakeBank};
use lockruntime::{LockError, LockManager, distributed_lock, start_effect};
use sqlx::{PgExecutor, PgPool, query, query_scalar};
use tests::lockctl::{Output, lockctl};
use tests::postgres::PostgresServer;
use tests::server::{Port, manager_builder};
use tests::{RedisServer, calls, timing};
use tests_postgres::{execute, pool};

use crate::bank::{Bank, BankError, Charge, Receipt};
use crate::payments::{self, PayError};

static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&[]));

struct Hotel {
    db: PgPool,
    db_url: String,
    locks: LockManager,
    lock_url: String,
    bank: Bank,
    fake: FakeBank,
}

async fn on_each_backend(test: impl AsyncFn(&Hotel)) {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let redis = RedisServer::start_durable();
    for is_on_redis in [true, false] {
        let name = format!("advice_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        SERVER.create(&name);
        let db_url = format!("postgres://postgres@{}/{name}", SERVER.address());
        execute(&db_url, "CREATE TABLE events (name text)").await;
        let lock_url = if is_on_redis {
            redis.url()
        } else {
            tests::postgres::url(&SERVER.address(), &name)
        };
        let locks = calls::patient(manager_builder(&lock_url)).build().unwrap();
        calls::connect(&locks).await;
        let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
            .await
            .unwrap();
        let hotel = Hotel {
            db: pool(&db_url, 2),
            db_url,
            locks,
            lock_url,
            bank: Bank::new(fake.url(), timing::timeout()).unwrap(),
            fake,
        };
        hotel.locks.scope(test(&hotel)).await;
    }
}

impl Hotel {
    async fn charge(&self, id: u64) -> Result<Receipt, BankError> {
        match self.bank.charge(id, 990).await? {
            Charge::Paid(receipt) => Ok(receipt),
            Charge::Declined | Charge::NotSent => unreachable!("no test plans that"),
        }
    }

    /// Lets the call fail with a 504, after which the bank charges this id.
    async fn time_out<T>(&self, id: u64, call: impl Future<Output = Result<T, BankError>>) {
        self.fake.plan(Behavior::ChargeLate);
        assert!(call.await.is_err());
        let has_charged = || !self.fake.charges_of(id).is_empty();
        timing::until("the bank charges", timing::timeout(), has_charged).await;
    }

    async fn read_events(&self) -> Vec<String> {
        let select = query_scalar("SELECT name FROM events");
        select.fetch_all(&self.db).await.unwrap()
    }

    async fn lockctl(&self, words: &[&str]) -> Output {
        let url = self.lock_url.clone();
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let run = move || lockctl(&url, &words.iter().map(String::as_str).collect::<Vec<_>>());
        tokio::task::spawn_blocking(run).await.unwrap()
    }

    /// Steps 4 and 5 of `lockctl resolve --help`, for a booking that the bank has charged.
    async fn resolve_as_done(&self) {
        let show = ["show", "booking:1", "--database", &self.db_url, "--value"];
        let receipt = r#"{"number":1,"cents":990}"#;
        let shown = self.lockctl(&show).await.out.replace([' ', '\n'], "");
        if !shown.contains(receipt) {
            write(&self.db, "paid").await.unwrap();
        }
        let marks = self
            .lockctl(&["ls", "--interrupted", "--json"])
            .await
            .json();
        let expires = marks["keys"][0]["expiresAt"].as_str().unwrap();
        let resolve = [
            "resolve",
            "booking:1",
            "--done",
            receipt,
            "--expires",
            expires,
        ];
        let resolved = self.lockctl(&resolve).await;
        assert_eq!(resolved.code, 0, "{resolved:?}");
    }
}

async fn write(db: impl PgExecutor<'_>, event: &str) -> Result<(), BankError> {
    let insert = query("INSERT INTO events VALUES ($1)").bind(event);
    insert.execute(db).await?;
    Ok(())
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, BankError>) {
    let error = outcome.unwrap_err();
    assert_matches!(error.downcast_ref(), Some(LockError::Interrupted { .. }));
}

/// What `"refuse"` beside `within` is told to become.
#[distributed_lock(key = "booking:<id>", once = "forever", on_interrupted = "refuse", ignore(hotel), transaction = tx, pool = hotel.db)]
async fn pay(hotel: &Hotel, id: u64) -> Result<Receipt, BankError> {
    write(&mut *tx, "paid").await?;
    start_effect();
    hotel.charge(id).await
}

/// What `on_mark` beside `within` is told to become.
#[distributed_lock(key = "booking:<id>", on_mark = "refuse", transaction = tx, pool = hotel.db)]
async fn cancel(hotel: &Hotel, id: u64) -> Result<(), BankError> {
    write(&mut *tx, "cancelled").await
}

#[tokio::test]
async fn with_transaction_in_place_of_within_a_charged_booking_is_not_cancelled_or_paid_again() {
    on_each_backend(async |hotel| {
        hotel.time_out(1, pay(hotel, 1)).await;
        assert_refused(cancel(hotel, 1).await);
        assert_refused(pay(hotel, 1).await);
        cancel(hotel, 2).await.unwrap();
        assert_eq!(hotel.read_events().await, ["cancelled"]);
        assert_eq!(hotel.fake.charges_of(1).len(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_refund_with_its_own_key_cancels_a_paid_booking_and_is_sent_once() {
    #[distributed_lock(key = "booking:<id>", on_mark = "refuse")]
    async fn cancel_paid(hotel: &Hotel, id: u64) -> Result<(), BankError> {
        refund(hotel, id).await?;
        write(&hotel.db, "cancelled").await
    }
    // The bank knows a booking's refund by the id 100 + `id`.
    #[distributed_lock(
        key = "refund:<id>",
        once = "forever",
        on_interrupted = "refuse",
        ignore(hotel)
    )]
    async fn refund(hotel: &Hotel, id: u64) -> Result<Receipt, BankError> {
        start_effect();
        hotel.charge(100 + id).await
    }
    on_each_backend(async |hotel| {
        pay(hotel, 1).await.unwrap();
        cancel_paid(hotel, 1).await.unwrap();
        cancel_paid(hotel, 1).await.unwrap();

        pay(hotel, 2).await.unwrap();
        hotel.time_out(102, cancel_paid(hotel, 2)).await;
        assert_refused(cancel_paid(hotel, 2).await);

        hotel.time_out(3, pay(hotel, 3)).await;
        assert_refused(cancel_paid(hotel, 3).await);
        let refunds = [101, 102, 103].map(|id| hotel.fake.charges_of(id).len());
        assert_eq!(refunds, [1, 1, 0]);
    })
    .await;
}

#[tokio::test]
async fn a_transaction_that_refuses_keeps_its_mark_above_a_list_of_keys() {
    #[distributed_lock(key = "transfer:<id>", once = "forever", ignore(hotel), on_interrupted = "refuse", transaction = tx, pool = hotel.db)]
    #[distributed_lock(key = ["account:1", "account:2"])]
    async fn transfer(hotel: &Hotel, id: u64) -> Result<Receipt, BankError> {
        write(&mut *tx, "moved").await?;
        start_effect();
        hotel.charge(id).await
    }
    on_each_backend(async |hotel| {
        hotel.time_out(1, transfer(hotel, 1)).await;
        assert_refused(transfer(hotel, 1).await);
        transfer(hotel, 2).await.unwrap();
        transfer(hotel, 2).await.unwrap();
        assert_eq!(hotel.read_events().await, ["moved"]);
    })
    .await;
}

#[tokio::test]
async fn a_payment_that_times_out_cannot_cancel_its_own_booking() {
    #[distributed_lock(
        key = "booking:<id>",
        once = "forever",
        on_interrupted = "refuse",
        ignore(hotel)
    )]
    async fn pay_or_cancel(hotel: &Hotel, id: u64) -> Result<Receipt, BankError> {
        start_effect();
        let charged = hotel.charge(id).await;
        assert_refused(cancel(hotel, id).await);
        charged
    }
    on_each_backend(async |hotel| {
        hotel.time_out(1, pay_or_cancel(hotel, 1)).await;
        assert_eq!(hotel.read_events().await, [""; 0]);
    })
    .await;
}

#[tokio::test]
async fn a_transaction_that_has_charged_and_rolled_back_replays_after_done() {
    on_each_backend(async |hotel| {
        hotel.time_out(1, pay(hotel, 1)).await;
        hotel.resolve_as_done().await;
        assert_eq!(pay(hotel, 1).await.unwrap().number, 1);
        assert_eq!(hotel.fake.charges_of(1).len(), 1);
        assert_eq!(hotel.read_events().await, ["paid"]);
    })
    .await;
}

#[tokio::test]
async fn a_marked_transaction_that_has_committed_gets_no_second_row() {
    on_each_backend(async |hotel| {
        // A crash between the commit and the release leaves a mark and a committed result. Here one
        // attempt leaves the mark, and another commits without reaching the backend.
        hotel.fake.plan(Behavior::Fail);
        pay(hotel, 1).await.unwrap_err();
        let (_, names) = hotel.lock_url.split_once("app=").unwrap();
        let cut_off = LockManager::from_url(&format!("memory://?app={names}")).unwrap();
        cut_off.scope(pay(hotel, 1)).await.unwrap();

        hotel.resolve_as_done().await;
        assert_eq!(pay(hotel, 1).await.unwrap().number, 1);
        assert_eq!(hotel.fake.charges_of(1).len(), 1);
        assert_eq!(hotel.read_events().await, ["paid"]);
    })
    .await;
}

// Begin once.md
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error("the marks couldn't be listed")]
    List(#[from] lockruntime::BackendError),
    #[error("a mark couldn't be resolved")]
    Lock(#[from] lockruntime::LockError),
}
// End once.md

async fn count_marks(locks: &LockManager) -> Result<usize, JobError> {
    Ok(locks.list_interrupted("*").await?.keys.len())
}

#[tokio::test]
async fn the_guides_payment_leaves_no_mark_if_its_bank_refuses_connections() {
    let closed = Port::claim();
    let url = format!("http://127.0.0.1:{}", closed.number());
    let down = Bank::new(url, timing::timeout()).unwrap();
    on_each_backend(async |hotel| {
        assert_matches!(
            payments::pay(&down, 1, 990).await,
            Err(PayError::Unreachable)
        );
        assert_eq!(count_marks(&hotel.locks).await.unwrap(), 0);
        payments::pay(&hotel.bank, 1, 990).await.unwrap();

        hotel.fake.plan(Behavior::Fail);
        assert_matches!(
            payments::pay(&hotel.bank, 2, 990).await,
            Err(PayError::Unknown(_))
        );
        assert_eq!(count_marks(&hotel.locks).await.unwrap(), 1);
    })
    .await;
}
