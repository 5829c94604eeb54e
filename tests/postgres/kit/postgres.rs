//! A PostgreSQL with the library's schema and a ledger.

use examples::Server;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool};
use tests::server::Port;
use tests::timing;

/// The role of the service. It has the documented rights, and owns nothing.
pub const ROLE: &str = "app";
/// Another role with the same rights.
pub const STRANGER: &str = "stranger";

/// If this variable is set, a database gets only `within.sql`, and not the migrations.
pub const ONLY_WITHIN: &str = "LOCK_TEST_ONLY_WITHIN";

/// The ledger has no unique constraint, so it shows every double payment.
const TABLES: &str = "
    CREATE TABLE ledger (receipt bigserial, payment text NOT NULL);
    CREATE TABLE accounts (name text PRIMARY KEY, balance bigint NOT NULL);
    GRANT ALL ON ledger, ledger_receipt_seq, accounts TO PUBLIC;
    GRANT USAGE ON SCHEMA lockruntime TO app, stranger;
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime TO app, stranger;";

/// A PostgreSQL on a port of its own.
#[derive(Debug)]
pub struct Postgres {
    /// Its process.
    pub server: Server,
}

impl Postgres {
    /// Starts a server with the roles [`ROLE`] and [`STRANGER`]. Settings look like `fsync=off`.
    ///
    /// # Panics
    /// If PostgreSQL isn't installed.
    pub async fn start(settings: &[&str]) -> Self {
        let port = Port::claim();
        let settings = [&["shared_buffers=32MB", "max_connections=300"], settings].concat();
        let server = Server::postgres(port.number(), &settings)
            .unwrap_or_else(|error| panic!("{error}; see tests/README.md"));
        let postgres = Self { server };
        let roles = format!("CREATE ROLE {ROLE} LOGIN; CREATE ROLE {STRANGER} LOGIN");
        execute(&postgres.url("postgres", "postgres"), &roles).await;
        postgres
    }

    /// The URL of a database for a role. The superuser is `postgres`.
    #[must_use]
    pub fn url(&self, role: &str, database: &str) -> String {
        let port = self.server.port();
        format!("postgres://{role}@127.0.0.1:{port}/{database}")
    }

    /// Creates an empty database, whose transactions have this isolation level.
    pub async fn create(&self, database: &str, isolation: &str) {
        let url = self.url("postgres", "postgres");
        execute(&url, &format!("CREATE DATABASE {database}")).await;
        let setting = format!("default_transaction_isolation = '{isolation}'");
        execute(&url, &format!("ALTER DATABASE {database} SET {setting}")).await;
    }

    /// Creates a database with the library's schema, and the tables `ledger` and `accounts`.
    pub async fn create_bank(&self, database: &str, isolation: &str) {
        self.create(database, isolation).await;
        self.furnish(database).await;
    }

    /// Gives an empty database that schema and those tables.
    ///
    /// # Panics
    /// If the migrations fail.
    pub async fn furnish(&self, database: &str) {
        let url = self.url("postgres", database);
        if std::env::var_os(ONLY_WITHIN).is_some() {
            execute(&url, lockruntime::schema::WITHIN).await;
        } else {
            let owner = pool(&url, 1);
            let migrated = lockruntime::transaction::migrate(&owner).await;
            migrated.expect("the superuser may migrate");
            owner.close().await;
        }
        execute(&url, TABLES).await;
    }
}

/// A pool that connects when it is used.
///
/// # Panics
/// If `url` is no URL.
#[must_use]
pub fn pool(url: &str, size: u32) -> PgPool {
    let options = PgPoolOptions::new().max_connections(size);
    let options = options.acquire_timeout(timing::timeout());
    options.connect_lazy(url).expect("the kit's URLs are valid")
}

/// One connection.
///
/// # Panics
/// If the server refuses it.
pub async fn connect(url: &str) -> PgConnection {
    PgConnection::connect(url).await.expect("the server runs")
}

/// Runs statements on a new connection.
///
/// # Panics
/// If one fails.
pub async fn execute(url: &str, sql: &str) {
    let mut connection = connect(url).await;
    let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut connection);
    done.await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    drop(connection.close().await);
}

/// Writes a payment into the ledger, and returns its receipt.
///
/// # Errors
/// If the connection breaks.
pub async fn book(tx: &mut PgConnection, payment: &str) -> sqlx::Result<i64> {
    let insert = sqlx::query_scalar("INSERT INTO ledger (payment) VALUES ($1) RETURNING receipt");
    // PgBouncer before 1.21 has no named statements
    insert.bind(payment).persistent(false).fetch_one(tx).await
}
