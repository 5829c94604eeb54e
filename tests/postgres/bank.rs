//! What the tests share: one server with a database for each isolation level, and a pooler. Each test has keys and rows of its own.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use examples::Server;
use lockruntime::transaction::AsDatabase;
use lockruntime::{Event, HeldLock, LockError, LockGuard, LockManager, distributed_lock};
use sqlx::{AssertSqlSafe, PgConnection, PgPool, Row};
use tests::server::{Port, manager_builder};
use tests::timing::{self, soon};
use tests_postgres::{CommitProxy, Fault, Postgres, ROLE, STRANGER, book, pool};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Runs a test at each isolation level, directly and through PgBouncer.
macro_rules! everywhere {
    ($($(#[$doc:meta])* async fn $name:ident($bank:ident: Bank) $body:block)*) => {$(
        $(#[$doc])*
        async fn $name($bank: Bank) $body

        mod $name {
            everywhere!(@ $name, read_committed, "read_committed", false);
            everywhere!(@ $name, repeatable_read, "repeatable_read", false);
            everywhere!(@ $name, serializable, "serializable", false);
            everywhere!(@ $name, #[ignore = "repeats the pooler at another level; ./tests/run --long runs it"] pooled_read_committed, "read_committed", true);
            everywhere!(@ $name, #[ignore = "repeats the pooler at another level; ./tests/run --long runs it"] pooled_repeatable_read, "repeatable_read", true);
            everywhere!(@ $name, pooled_serializable, "serializable", true);
        }
    )*};
    (@ $name:ident, $(#[$long:meta])? $test:ident, $database:literal, $pooled:literal) => {
        #[tokio::test]
        $(#[$long])?
        async fn $test() {
            let bank = crate::bank::Bank::at($database, $pooled);
            // spawned, which shows that the calls are `Send`
            let test = tokio::spawn(super::$name(bank));
            tests::timing::soon("the test ends", test).await.unwrap();
        }
    };
}

pub(crate) struct Servers {
    pub(crate) postgres: Postgres,
    pub(crate) pooler: Server,
    _port: Port,
}

/// They stop when this process ends.
pub(crate) static SERVERS: LazyLock<Servers> = LazyLock::new(|| {
    let start = async {
        let postgres = Postgres::start(&["fsync=off", "autovacuum=off"]).await;
        for level in ["read committed", "repeatable read", "serializable"] {
            postgres.create_bank(&level.replace(' ', "_"), level).await;
        }
        let port = Port::claim();
        let roles = [ROLE, STRANGER, "postgres"];
        let pooler = Server::pgbouncer(port.number(), &postgres.server, &roles).unwrap();
        Servers {
            postgres,
            pooler,
            _port: port,
        }
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let thread = std::thread::spawn(move || runtime.enable_all().build().unwrap().block_on(start));
    thread.join().unwrap()
});

/// The error of the tests' functions.
#[derive(Debug)]
pub(crate) enum Failure {
    Lock(LockError),
    Sql(#[expect(dead_code, reason = "a test that fails shows it")] sqlx::Error),
    Declined,
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        Self::Sql(error)
    }
}

/// One test's view of a database.
pub(crate) struct Bank {
    /// The test's key, and the name of its payment.
    pub(crate) key: String,
    /// The service's pool. It has one connection, so a call that needs two, or keeps one, hangs.
    pub(crate) db: PgPool,
    pub(crate) locks: LockManager,
    /// The superuser's pool, without the pooler.
    pub(crate) admin: PgPool,
    pub(crate) database: &'static str,
    port: u16,
    events: Arc<Mutex<Vec<&'static str>>>,
}

impl Bank {
    pub(crate) fn new() -> Self {
        Self::at("read_committed", false)
    }

    pub(crate) fn at(database: &'static str, pooled: bool) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let Servers {
            postgres, pooler, ..
        } = &*SERVERS;
        let port = if pooled { pooler } else { &postgres.server }.port();
        let admin = postgres.url("postgres", database);
        let admin =
            format!("{admin}?options=-c%20default_transaction_isolation%3Dread%5C%20committed");
        let events = Arc::default();
        Self {
            key: format!("boleto-{:04}", COUNT.fetch_add(1, Ordering::Relaxed)),
            db: pool(&url(ROLE, port, database), 1),
            locks: manager("memory://", &events),
            admin: pool(&admin, 2),
            database,
            port,
            events,
        }
    }

    /// The pool of another process.
    pub(crate) fn pool_of(&self, role: &str) -> PgPool {
        pool(&url(role, self.port, self.database), 1)
    }

    /// A manager that doesn't know the locks of the others, as if Redis had lost them. Its tokens still grow, because they are times.
    pub(crate) fn forgetful(&self) -> LockManager {
        self.manager("memory://")
    }

    pub(crate) fn manager(&self, url: &str) -> LockManager {
        manager(url, &self.events)
    }

    /// The test's lock.
    pub(crate) async fn guard(&self) -> LockGuard {
        self.locks.lock(&self.key).acquire().await.unwrap()
    }

    /// The same lock with a greater token, while the earlier holders still believe in theirs. It evicts after a third of this lease.
    pub(crate) async fn successor(&self, lease: Duration) -> LockGuard {
        let locks = self.forgetful();
        locks.lock(&self.key).lease(lease).acquire().await.unwrap()
    }

    /// Takes the lock from its holder, which notices that.
    pub(crate) async fn take_away(&self, lock: &HeldLock) {
        let key = lock.key().as_str();
        self.locks.evict(key, lock.owner_token()).await.unwrap();
        assert!(lock.extend(timing::lease()).await.unwrap_err().is_lost());
    }

    /// Books the test's payment under this lock.
    pub(crate) async fn pay(&self, lock: &LockGuard) -> Result<i64, LockError> {
        let paid = lock.transaction(&self.db, async |tx| book(tx, &self.key).await);
        Ok(paid.await?.unwrap())
    }

    /// Books the test's payment on a pool of its own, and keeps the transaction open.
    pub(crate) async fn open(&self, lock: &LockGuard, role: &str) -> Open {
        let (lock, db, key) = (lock.held_lock(), self.pool_of(role), self.key.clone());
        let ((booked, has_booked), (go_on, may_go_on)) = (oneshot::channel(), oneshot::channel());
        let task = tokio::spawn(async move {
            let function = async |tx: &mut PgConnection| {
                let receipt = book(tx, &key).await?;
                booked.send(()).unwrap();
                may_go_on.await.unwrap();
                Ok(receipt)
            };
            lock.transaction(&db, function).await
        });
        has_booked.await.unwrap();
        Open { task, go_on }
    }

    /// A pool whose first `COMMIT` meets this fault.
    pub(crate) async fn breaking(&self, fault: Fault) -> (CommitProxy, PgPool) {
        let first = AtomicBool::new(true);
        let choose = move || first.swap(false, Ordering::SeqCst).then_some(fault);
        let proxy = CommitProxy::before(self.port, choose).await;
        let db = pool(&url(ROLE, proxy.port(), self.database), 1);
        (proxy, db)
    }

    /// The receipts of the test's payment in the ledger.
    pub(crate) async fn receipts(&self) -> Vec<i64> {
        let all = sqlx::query_scalar("SELECT receipt FROM ledger WHERE payment = $1 ORDER BY 1");
        all.bind(&self.key).fetch_all(&self.admin).await.unwrap()
    }

    /// The full name of the test's lock.
    pub(crate) fn record(&self) -> String {
        format!("lib_lock:app:prod:{}", self.key)
    }

    /// Runs statements as the superuser.
    pub(crate) async fn sql(&self, sql: &str) {
        let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&self.admin);
        done.await.unwrap();
    }

    /// Waits until the superuser finds this condition true.
    pub(crate) async fn until(&self, condition: &str) {
        let is_true = || async {
            let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT {condition}")));
            query.fetch_one(&self.admin).await.unwrap()
        };
        timing::until_async(condition, is_true).await;
    }

    /// Checks that the transaction has ended, and that the pool's next user isn't inside it.
    pub(crate) async fn assert_closed(&self) {
        let gate = format!("lockruntime.gate(sha256('{}'))", self.record());
        self.until(&format!("pg_try_advisory_xact_lock({gate})"))
            .await;
        let is_new = sqlx::raw_sql("SELECT now() = statement_timestamp()").fetch_one(&self.db);
        let is_new = soon("the pool has its connection again", is_new).await;
        assert!(is_new.unwrap().get::<bool, _>(0));
    }

    /// How many events of this kind the test's managers have emitted: `evicted`, `failed` or `replayed`.
    pub(crate) fn events(&self, kind: &str) -> usize {
        let events = self.events.lock().unwrap();
        events.iter().filter(|event| **event == kind).count()
    }
}

/// A transaction whose function waits.
pub(crate) struct Open {
    pub(crate) task: JoinHandle<Result<sqlx::Result<i64>, LockError>>,
    go_on: oneshot::Sender<()>,
}

impl Open {
    /// Lets the function return `Ok`.
    pub(crate) async fn end(self) -> Result<i64, LockError> {
        // fails if the function was stopped
        self.go_on.send(()).ok();
        Ok(self.task.await.unwrap()?.unwrap())
    }
}

fn url(role: &str, port: u16, database: &str) -> String {
    format!("postgres://{role}@127.0.0.1:{port}/{database}")
}

fn manager(url: &str, events: &Arc<Mutex<Vec<&'static str>>>) -> LockManager {
    let events = Arc::clone(events);
    let record = move |event: &Event<'_>| {
        let kinds = [
            matches!(event, Event::TransactionEvicted { .. }).then_some("evicted"),
            matches!(event, Event::TransactionFailed { .. }).then_some("failed"),
            matches!(event, Event::Replayed { .. }).then_some("replayed"),
        ];
        events.lock().unwrap().extend(kinds.into_iter().flatten());
    };
    let builder = manager_builder(url).lease(timing::long_lease());
    builder.on_event(record).build().unwrap()
}

/// Books a payment once.
#[distributed_lock(key = "<key>", once = "24h", transaction = tx, pool = db, manager = locks)]
pub(crate) async fn pay(
    locks: &LockManager,
    db: &impl AsDatabase,
    key: &str,
) -> Result<i64, Failure> {
    Ok(book(tx, key).await?)
}
