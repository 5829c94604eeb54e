//! What the tests share: one server with a database for each isolation level, and a pooler. Each test has keys and rows of its own.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use examples::Server;
use lockruntime::transaction::{AsDatabase, DriverError};
use lockruntime::{
    Done, Event, HeldLock, LockError, LockGuard, LockManager, LockManagerBuilder, OnInterrupted,
    distributed_lock,
};
use sqlx::{AssertSqlSafe, PgPool};
use tests::server::{Port, manager_builder};
use tests::timing::{self, soon};
use tests_postgres::{Any, CommitProxy, Fault, Kind, Pool, Postgres, ROLE, STRANGER, Tx, pool};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Runs a test at each isolation level, directly and through PgBouncer, and once on each other driver.
macro_rules! everywhere {
    ($($(#[$doc:meta])* async fn $name:ident($bank:ident: Bank) $body:block)*) => {$(
        $(#[$doc])*
        async fn $name($bank: Bank) $body

        mod $name {
            everywhere!(@drivers $name);
            everywhere!(@ repeatable_read, chosen(), "repeatable_read", false);
            everywhere!(@ serializable, chosen(), "serializable", false);
            everywhere!(@ #[ignore = "repeats the pooler at another level; ./tests/run --long runs it"] pooled_read_committed, chosen(), "read_committed", true);
            everywhere!(@ #[ignore = "repeats the pooler at another level; ./tests/run --long runs it"] pooled_repeatable_read, chosen(), "repeatable_read", true);
            everywhere!(@ pooled_serializable, chosen(), "serializable", true);
        }
    )*};
    (@drivers $name:ident) => {
        fn case(bank: crate::bank::Bank) -> crate::bank::Case {
            Box::pin(super::$name(bank))
        }

        everywhere!(@ read_committed, chosen(), "read_committed", false);
        everywhere!(@ other_driver_sqlx_0_8, Sqlx08, "read_committed", false);
        everywhere!(@ other_driver_tokio_postgres, TokioPostgres, "read_committed", false);
        everywhere!(@ other_driver_diesel_deadpool, DieselDeadpool, "read_committed", false);
        everywhere!(@ other_driver_diesel_bb8, DieselBb8, "read_committed", false);
    };
    (@ $(#[$long:meta])? $test:ident, $kind:ident $(($($none:tt)*))?, $database:literal, $pooled:literal) => {
        #[test]
        $(#[$long])?
        fn $test() {
            crate::bank::run_case(case, tests_postgres::Kind::$kind $(($($none)*))?, $database, $pooled);
        }
    };
}

/// Runs a test once on each driver.
macro_rules! on_each_driver {
    ($($(#[$doc:meta])* async fn $name:ident($bank:ident: Bank) $body:block)*) => {$(
        $(#[$doc])*
        async fn $name($bank: Bank) $body

        mod $name {
            everywhere!(@drivers $name);
        }
    )*};
}

/// Shows that the calls are `Send`. The box lets all tests share one copy of tokio's task code,
/// which is slow to compile.
pub(crate) type Case = futures_util::future::BoxFuture<'static, ()>;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run_case(
    case: fn(Bank) -> Case,
    kind: Kind,
    database: &'static str,
    pooled: bool,
) {
    let test = tokio::spawn(case(Bank::on(kind, database, pooled)));
    soon("the test ends", test).await.unwrap();
}

pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The outcome of a function's statements.
pub(crate) type Sql<T> = Result<T, DriverError>;

pub(crate) struct Servers {
    pub(crate) postgres: Postgres,
    pub(crate) pooler: Server,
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
        Servers { postgres, pooler }
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let thread = std::thread::spawn(move || runtime.enable_all().build().unwrap().block_on(start));
    thread.join().unwrap()
});

/// The error of the tests' functions.
#[derive(Debug)]
pub(crate) enum Failure {
    Lock(LockError),
    Sql(#[expect(dead_code, reason = "a test that fails shows it")] DriverError),
    Declined,
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<DriverError> for Failure {
    fn from(error: DriverError) -> Self {
        Self::Sql(error)
    }
}

/// One test's view of a database.
pub(crate) struct Bank {
    /// The test's key, and the name of its payment.
    pub(crate) key: String,
    /// The service's pool. It has one connection, so a call that needs two, or keeps one, hangs.
    pub(crate) db: Pool,
    pub(crate) kind: Kind,
    pub(crate) locks: LockManager,
    /// The superuser's pool, without the pooler.
    pub(crate) admin: PgPool,
    pub(crate) database: &'static str,
    pub(crate) port: u16,
    pooled: bool,
    events: Arc<Mutex<Vec<&'static str>>>,
}

impl Bank {
    pub(crate) fn new() -> Self {
        Self::at("read_committed", false)
    }

    pub(crate) fn at(database: &'static str, pooled: bool) -> Self {
        Self::on(Kind::chosen(), database, pooled)
    }

    pub(crate) fn on(kind: Kind, database: &'static str, pooled: bool) -> Self {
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
            db: kind.pool_via(pooled, &url(ROLE, port, database), 1),
            kind,
            locks: manager("memory://", &events),
            admin: pool(&admin, 2),
            database,
            port,
            pooled,
            events,
        }
    }

    /// A pool of the test's driver.
    pub(crate) fn pool(&self, url: &str, size: u32) -> Pool {
        self.kind.pool_via(self.pooled, url, size)
    }

    /// The pool of another process.
    pub(crate) fn pool_of(&self, role: &str) -> Pool {
        self.pool(&self.url(role), 1)
    }

    pub(crate) fn url(&self, role: &str) -> String {
        url(role, self.port, self.database)
    }

    /// A pool on which no transaction can begin.
    pub(crate) fn read_only(&self) -> Pool {
        let option = "options=-c%20default_transaction_read_only%3Don";
        self.pool(&format!("{}?{option}", self.url(ROLE)), 1)
    }

    /// Creates a role for this test, with the service's rights, and returns its name. `settings` are as in `ALTER ROLE … SET`.
    pub(crate) async fn role(&self, settings: &[&str]) -> String {
        let role = self.key.replace('-', "_");
        let settings = settings
            .iter()
            .map(|it| format!("ALTER ROLE {role} SET {it};"));
        self.sql(&format!(
            "CREATE ROLE {role} LOGIN IN ROLE {ROLE}; {}",
            String::from_iter(settings)
        ))
        .await;
        role
    }

    /// A number that the superuser finds.
    pub(crate) async fn count(&self, from: &str) -> i64 {
        let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {from}")));
        query.fetch_one(&self.admin).await.unwrap()
    }

    /// Whether the server has this major version, or a later one.
    pub(crate) async fn has_version(&self, major: u32) -> bool {
        let row =
            format!("(SELECT) v WHERE current_setting('server_version_num')::int >= {major}0000");
        self.count(&row).await == 1
    }

    /// A manager that doesn't know the locks of the others, as if Redis had lost them. Its tokens still grow, because they are times.
    pub(crate) fn forgetful(&self) -> LockManager {
        self.manager("memory://")
    }

    pub(crate) fn manager(&self, url: &str) -> LockManager {
        manager(url, &self.events)
    }

    /// A manager for calls with `within`, whose keys are those of the test's other managers.
    pub(crate) fn without_storage(&self) -> LockManager {
        let builder = builder("none://?app=app&env=prod", &self.events);
        let is_direct = self.port == SERVERS.postgres.server.port();
        builder.cache_statements(is_direct).build().unwrap()
    }

    /// The test's lock.
    pub(crate) async fn guard(&self) -> LockGuard {
        self.locks
            .lock(lockruntime::raw(&self.key))
            .acquire()
            .await
            .unwrap()
    }

    /// The same lock with a greater token, while the earlier holders still believe in theirs. It evicts after a third of this lease.
    pub(crate) async fn successor(&self, lease: Duration) -> LockGuard {
        let locks = self.forgetful();
        locks
            .lock(lockruntime::raw(&self.key))
            .lease(lease)
            .acquire()
            .await
            .unwrap()
    }

    /// Takes the lock from its holder, which notices that.
    pub(crate) async fn take_away(&self, lock: &HeldLock) {
        let key = lock.key().as_str();
        _ = self
            .locks
            .evict(lockruntime::raw(key), lock.owner_token())
            .await
            .unwrap();
        assert!(lock.extend(timing::lease()).await.unwrap_err().is_lost());
    }

    /// Books the test's payment under this lock.
    pub(crate) async fn pay(&self, lock: &LockGuard) -> Result<i64, LockError> {
        let paid = lock.transaction(&self.db, async |tx| tx.book(&self.key).await);
        Ok(paid.await?.unwrap())
    }

    /// Books the test's payment on a pool of its own, and keeps the transaction open.
    pub(crate) async fn open(&self, lock: &LockGuard, role: &str) -> Open {
        let (lock, db, key) = (lock.held_lock(), self.pool_of(role), self.key.clone());
        let ((booked, has_booked), (go_on, may_go_on)) = (oneshot::channel(), oneshot::channel());
        let task = tokio::spawn(async move {
            let function = async |tx: &mut Tx<'_>| {
                let receipt = tx.book(&key).await?;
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
    pub(crate) async fn breaking(&self, fault: Fault) -> (CommitProxy, Pool) {
        let first = AtomicBool::new(true);
        let choose = move || first.swap(false, Ordering::SeqCst).then_some(fault);
        let proxy = CommitProxy::before(self.port, choose).await;
        let db = self.pool(&url(ROLE, proxy.port(), self.database), 1);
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
        let is_new = self
            .db
            .run("SELECT 1 / (now() = statement_timestamp())::int");
        soon("the pool has its connection again", is_new)
            .await
            .unwrap();
    }

    /// How many events of this kind the test's managers have emitted: `evicted`, `failed` or `replayed`.
    pub(crate) fn events(&self, kind: &str) -> usize {
        let events = self.events.lock().unwrap();
        events.iter().filter(|event| **event == kind).count()
    }
}

/// A transaction whose function waits.
pub(crate) struct Open {
    pub(crate) task: JoinHandle<Result<Sql<i64>, LockError>>,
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

pub(crate) fn url(role: &str, port: u16, database: &str) -> String {
    format!("postgres://{role}@127.0.0.1:{port}/{database}")
}

fn manager(url: &str, events: &Arc<Mutex<Vec<&'static str>>>) -> LockManager {
    builder(url, events).build().unwrap()
}

fn builder(url: &str, events: &Arc<Mutex<Vec<&'static str>>>) -> LockManagerBuilder {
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
    builder.on_event(record)
}

/// Books the test's payment once, and refuses after an interrupted attempt.
pub(crate) async fn request(
    bank: &Bank,
    locks: &LockManager,
    db: &Pool,
) -> Result<Done<i64>, LockError> {
    let once = locks.lock(lockruntime::raw(&bank.key)).once(DAY);
    let once = once.on_interrupted(OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let done = once.transaction(db, async |tx| tx.book(&bank.key).await);
    Ok(done.await?.unwrap())
}

/// Books a payment once.
#[distributed_lock(key = "<key>", once = "24h", transaction = tx, pool = db, manager = locks)]
pub(crate) async fn pay(
    locks: &LockManager,
    db: &impl AsDatabase<Any>,
    key: &str,
) -> Result<i64, Failure> {
    Ok(tx.book(key).await?)
}
