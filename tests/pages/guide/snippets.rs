//! What the README, the guides and the page on testing show of `within` and `transaction`.

#[path = "code/is_outage.rs"]
mod is_outage;
#[path = "code/transfer.rs"]
mod transfer;

use lockruntime::LockManager;
use sqlx::PgPool;
use tests_postgres::{execute, sqlx_without_macros as sqlx};

use crate::drivers::with_sqlx::pay;

// Begin testing.md
#[sqlx::test]
async fn pays_once(db: sqlx::PgPool) {
    lockruntime::transaction::migrate(&db).await.unwrap();
    let locks = lockruntime::LockManager::memory();
    let first = locks.scope(pay(&db, 42)).await.unwrap();
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), first);
}
// End testing.md

const TESTING: &str = include_str!("../../../lockruntime/src/docs/testing.md");

/// A new database with only the table `ledger`, as `#[sqlx::test]` makes it.
async fn database(name: &str) -> (String, PgPool) {
    super::database(name, &["CREATE TABLE ledger (id bigserial, boleto bigint)"]).await
}

async fn rows(db: &PgPool) -> Vec<i64> {
    let ids = sqlx::query_scalar("SELECT id FROM ledger");
    ids.fetch_all(db).await.unwrap()
}

#[tokio::test]
async fn a_test_that_empties_its_table_pays_again_only_after_forgetting_the_result() {
    let (url, db) = database("page_on_testing").await;
    pays_once(db.clone()).await;
    assert_eq!(rows(&db).await, [1]);

    let locks = LockManager::memory();
    execute(&url, "TRUNCATE ledger").await;
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 1);
    assert!(rows(&db).await.is_empty());

    assert_eq!(
        locks.forget_result_in(&db, "boleto:42").await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 2);

    let (_, sql) = TESTING.split_once("```sql").unwrap();
    execute(&url, sql.split_once("```").unwrap().0).await;
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 3);
    assert_eq!(rows(&db).await, [3]);
}

#[test]
fn each_install_line_keeps_the_warnings_and_all_commands_of_lockctl() {
    let manifest = include_str!("../../../lockruntime/Cargo.toml");
    let defaults = manifest.lines().find(|line| line.starts_with("default ="));
    assert!(defaults.unwrap().contains("tracing"));
    let pages = [
        include_str!("../../../lockruntime/src/docs/guide/payments.md"),
        include_str!("../../../lockruntime/src/docs/guide/within.md"),
        include_str!("../../../lockruntime/src/docs/settings.md"),
        include_str!("../../../lockruntime/src/docs/operating.md"),
    ];
    for (words, feature) in [
        ("--no-default-features", "tracing"),
        ("cargo install", "sqlx-0_9"),
    ] {
        let commands = pages.iter().flat_map(|page| page.split(['`', '\n']));
        let commands = Vec::from_iter(commands.filter(|command| command.contains(words)));
        assert!(!commands.is_empty(), "{words}");
        for command in commands {
            assert!(command.contains(feature), "{command}");
        }
    }
}

/// Has one account that matters. It reads, sleeps and writes, so an overlap loses an update.
mod ledger {
    use std::cell::Cell;
    use std::time::Duration;

    use super::transfer::PayError;

    /// The reply for this amount times out after the money has moved.
    pub(super) const TIMES_OUT: u32 = 13;

    thread_local!(pub(super) static BALANCE: Cell<i64> = const { Cell::new(0) });

    pub(super) async fn balance(_: i64) -> Result<i64, PayError> {
        Ok(BALANCE.get())
    }

    pub(super) async fn add_money(_: i64, cents: u32) -> Result<i64, PayError> {
        change(cents.into()).await
    }

    pub(super) async fn move_money(_: i64, _: i64, cents: u32) -> Result<i64, PayError> {
        change(-i64::from(cents)).await
    }

    async fn change(cents: i64) -> Result<i64, PayError> {
        let balance = BALANCE.get() + cents;
        tokio::time::sleep(Duration::from_millis(10)).await;
        BALANCE.set(balance);
        if cents.abs() == i64::from(TIMES_OUT) {
            return Err("the reply timed out".into());
        }
        Ok(balance)
    }
}

mod transfers {
    use lockruntime::{LockError, LockManager, distributed_lock};

    use super::ledger;
    use super::transfer::{PayError, transfer};

    // Begin deposit.md
    #[distributed_lock(key = "deposit:<user>:<key>", once = "forever", fingerprint = cents, wait = "5s", on_interrupted = "refuse")]
    #[distributed_lock(key = "account:<user>", wait = "5s")]
    async fn deposit(user: i64, key: &str, cents: u32) -> Result<i64, PayError> {
        let _effect = lockruntime::start_effect();
        ledger::add_money(user, cents).await
    }
    // End deposit.md

    #[tokio::test]
    async fn deposits_and_transfers_exclude_each_other_and_each_request_counts_once() {
        ledger::BALANCE.set(100);
        let requests = async {
            tokio::try_join!(
                deposit(1, "first", 20),
                transfer(1, "first", 2, 5),
                deposit(1, "first", 20),
                deposit(1, "second", 20),
            )
        };
        LockManager::memory().scope(requests).await.unwrap();
        assert_eq!(ledger::BALANCE.get(), 135);
    }

    #[tokio::test]
    async fn a_retry_is_refused_after_a_timeout_but_not_after_a_lack_of_funds() {
        let locks = LockManager::memory();
        let is_refused =
            |error: PayError| matches!(error.downcast_ref(), Some(LockError::Interrupted { .. }));
        let send = || locks.scope(transfer(1, "a", 2, ledger::TIMES_OUT));
        let add = || locks.scope(deposit(1, "a", ledger::TIMES_OUT));
        assert!(!is_refused(send().await.unwrap_err()));

        assert!(!is_refused(add().await.unwrap_err()));
        assert!(is_refused(add().await.unwrap_err()));
        assert_eq!(ledger::BALANCE.get(), 13);

        assert!(!is_refused(send().await.unwrap_err()));
        assert!(is_refused(send().await.unwrap_err()));
        assert_eq!(ledger::BALANCE.get(), 0);
    }
}

mod consumer {
    use lockruntime::{LockManager, distributed_lock};

    type Failure = Box<dyn std::error::Error + Send + Sync>;

    struct Message {
        id: String,
        body: String,
    }

    // Begin background.md
    async fn handle(db: &sqlx::PgPool, message: &Message) -> Result<(), Failure> {
        let mut tx = db.begin().await?;
        insert_order(&mut tx, message).await?;
        Ok(tx.commit().await?)
    }

    #[distributed_lock(key = "orders:<message.id>", once = "7d", fingerprint = message.body, wait = "3s", within = tx)]
    async fn insert_order(tx: &mut sqlx::PgConnection, message: &Message) -> Result<(), Failure> {
        sqlx::query("INSERT INTO orders VALUES ($1)")
            .bind(&message.id)
            .execute(tx)
            .await?;
        Ok(())
    }
    // End background.md

    #[tokio::test]
    async fn duplicates_of_a_message_write_one_row_and_a_failure_stores_nothing() {
        let table = "CREATE TABLE orders (id text CHECK (id <> 'bad'))";
        let schema = [lockruntime::schema::WITHIN, table];
        let (_, db) = crate::pages::database("row_handler", &schema).await;
        let locks = LockManager::without_storage("orders", "test").unwrap();
        let deliver = |id: &str| {
            let db = db.clone();
            let message = Message {
                id: id.to_owned(),
                body: "an order".to_owned(),
            };
            locks.run_to_end(async move { handle(&db, &message).await })
        };
        tokio::try_join!(deliver("good"), deliver("good")).unwrap();
        for _ in 0..2 {
            assert!(deliver("bad").await.unwrap_err().is::<sqlx::Error>());
        }
        let ids = sqlx::query_scalar::<_, String>("SELECT id FROM orders");
        assert_eq!(ids.fetch_all(&db).await.unwrap(), ["good"]);
    }
}

mod outages {
    use std::time::Duration;

    use lockruntime::LockError;
    use lockruntime::testing::TestLocks;

    use super::is_outage::is_outage;

    /// The consumer keeps its message during an outage, so any other error would block it forever.
    #[tokio::test(start_paused = true)]
    async fn an_error_that_one_message_causes_is_no_outage() {
        let process = TestLocks::new();
        let locks = process.manager();
        let charge = async |amount: &str| {
            let lock = locks.lock("charge:1").wait(Duration::from_secs(1));
            let once = lock
                .once(Duration::from_secs(60))
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .fingerprint(amount);
            once.run(async || Ok::<_, ()>(())).await
        };
        charge("1").await.unwrap().unwrap();
        let other_request = charge("2").await.unwrap_err();
        assert!(matches!(other_request, LockError::OtherRequest { .. }));
        assert!(!is_outage(&other_request.into()));

        process.cut();
        assert!(is_outage(&charge("1").await.unwrap_err().into()));
    }
}

mod inner_locks {
    use std::future::pending;
    use std::sync::Mutex;
    use std::time::Duration;

    use lockruntime::testing::TestLocks;
    use lockruntime::{LockError, distributed_lock};

    use super::is_outage::is_outage;

    type Failure = Box<dyn std::error::Error + Send + Sync>;

    /// `apply` takes the error, as if one of its own locked calls had returned it.
    struct Message {
        id: usize,
        body: String,
        error: Mutex<Option<Failure>>,
    }

    // Begin background.md
    #[distributed_lock(
        key = "orders:<message.id>",
        once = "7d",
        on_interrupted = "run",
        fingerprint = message.body,
        wait = "3s",
        max_hold = "10s"
    )]
    async fn handle(message: &Message) -> Result<(), Failure> {
        lockruntime::start_effect(); // From here on, the provider may have acted.
        let outcome = apply(message).await; // sends `message.id` to the provider as its idempotency key
        // As text, a lock error from inside `apply` can't pass for an outage, which is retried forever.
        outcome.map_err(|error| format!("{error:#}").into())
    }
    // End background.md

    async fn apply(message: &Message) -> Result<(), Failure> {
        tokio::task::yield_now().await;
        Err(message.error.lock().unwrap().take().unwrap())
    }

    #[distributed_lock(key = "inner-step", wait = "1s")]
    async fn book() -> Result<(), LockError> {
        pending().await
    }

    async fn cause_outage_errors() -> Vec<LockError> {
        let process = TestLocks::new();
        let locks = process.manager();
        let unmanaged = book().await;
        let (lost, (busy, timed_out)) = tokio::join!(locks.scope(book()), async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let busy = locks.lock("inner-step").try_acquire().await.map(drop);
            let timed_out = locks.scope(book()).await;
            process.forget("inner-step");
            (busy, timed_out)
        });
        process.cut();
        let unreachable = locks.scope(book()).await;
        locks.shutdown(Duration::from_secs(1)).await;
        let stopping = locks.scope(book()).await;
        let outcomes = [unmanaged, lost, busy, timed_out, unreachable, stopping];
        outcomes.map(Result::unwrap_err).into()
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_providers_timeout_only_the_same_body_runs_again() {
        let process = TestLocks::new();
        let deliver = async |body: &str| {
            let message = Message {
                id: 1,
                body: body.to_owned(),
                error: Mutex::new(Some("the provider timed out".into())),
            };
            process.manager().scope(handle(&message)).await.unwrap_err()
        };
        deliver("an order").await;

        let refusal = deliver("another order").await;
        let is_refused = matches!(refusal.downcast_ref(), Some(LockError::OtherRequest { .. }));
        assert!(is_refused, "{refusal}");
        assert!(!is_outage(&refusal));
        let failure = deliver("an order").await;
        assert_eq!(failure.to_string(), "the provider timed out");
    }

    /// The consumer would repeat the message for good, and call the provider each time.
    #[tokio::test(start_paused = true)]
    async fn a_lock_error_of_a_started_handler_is_no_outage_and_keeps_its_text() {
        let process = TestLocks::new();
        for (id, error) in cause_outage_errors().await.into_iter().enumerate() {
            let text = format!("{error:#}");
            let error = Failure::from(error);
            assert!(is_outage(&error), "{text}");
            let error = Mutex::new(Some(error));
            let message = Message {
                id,
                body: "an order".to_owned(),
                error,
            };
            let failure = process.manager().scope(handle(&message)).await.unwrap_err();
            assert!(!is_outage(&failure), "{text}");
            assert_eq!(failure.to_string(), text);
        }
    }
}
