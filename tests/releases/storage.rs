//! The servers of one test.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use lockruntime::LockManager;
use lockruntime::schema::MIGRATIONS;
use tests::postgres::{PostgresServer, ROLE, Sql};
use tests::server::manager_builder;
use tests::{RedisServer, timing};

/// How many migrations the last release has.
pub(crate) const RELEASED_MIGRATIONS: usize = 6;

/// It stops when this process ends.
static POSTGRES: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&[]));

/// A database with the library's schema and the table `ledger`.
#[derive(Clone)]
pub(crate) struct Database(String);

impl Database {
    /// With this many migrations.
    pub(crate) fn at(migrations: usize) -> Self {
        Self::with_schema(MIGRATIONS.iter().take(migrations).map(|it| it.sql))
    }

    /// The role gets its privileges after these scripts, and none after an upgrade.
    pub(crate) fn with_schema<'a>(scripts: impl IntoIterator<Item = &'a str>) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("release_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        POSTGRES
            .sql("postgres")
            .run(&format!("CREATE DATABASE {name}"));
        let mut sql = POSTGRES.sql(&name);
        for script in scripts {
            sql.run(script);
        }
        sql.run(&format!(
            "CREATE TABLE ledger (payment text NOT NULL);
             GRANT USAGE ON SCHEMA lockruntime TO {ROLE};
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime, public TO {ROLE};
             GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime TO {ROLE};
             REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime FROM PUBLIC;
             ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC"
        ));
        Self(name)
    }

    /// The schema of the last release, with today's migrations on top.
    pub(crate) fn upgraded() -> Self {
        let database = Self::at(RELEASED_MIGRATIONS);
        database.upgrade(MIGRATIONS.len());
        database
    }

    /// Applies the missing migrations up to this number.
    pub(crate) fn upgrade(&self, last: usize) {
        let mut sql = self.sql();
        let applied = sql.value("SELECT count(*) FROM lockruntime.migrations");
        for migration in MIGRATIONS.iter().take(last).skip(applied) {
            sql.run(migration.sql);
        }
    }

    /// A connection of the superuser.
    pub(crate) fn sql(&self) -> Sql {
        POSTGRES.sql(&self.0)
    }

    pub(crate) fn url(&self) -> String {
        tests::postgres::driver_url(&POSTGRES.address(), &self.0)
    }

    pub(crate) fn owners_url(&self) -> String {
        format!("postgres://postgres@{}/{}", POSTGRES.address(), self.0)
    }
}

/// Where a process has its locks and its transactions.
pub(crate) struct Storage {
    /// Without one, the locks are in the database.
    pub(crate) redis: Option<RedisServer>,
    pub(crate) database: Option<Database>,
    has_backend: bool,
}

impl Storage {
    /// Locks in Redis, and locks in PostgreSQL. Both have an upgraded database.
    pub(crate) const BOTH: [fn() -> Self; 2] = [
        || {
            Self::new(
                Some(RedisServer::start_durable()),
                Some(Database::upgraded()),
            )
        },
        || Self::new(None, Some(Database::upgraded())),
    ];

    pub(crate) fn new(redis: Option<RedisServer>, database: Option<Database>) -> Self {
        Self {
            redis,
            database,
            has_backend: true,
        }
    }

    /// For a service that only uses `within`.
    pub(crate) fn without_backend(database: Database) -> Self {
        Self {
            redis: None,
            database: Some(database),
            has_backend: false,
        }
    }

    pub(crate) fn url(&self) -> String {
        if !self.has_backend {
            return "none://?app=tests&env=kit".to_owned();
        }
        let in_postgres = || format!("{}&app=tests&env=kit", self.database().url());
        (self.redis.as_ref()).map_or_else(in_postgres, RedisServer::url)
    }

    pub(crate) fn manager(&self) -> LockManager {
        let builder = manager_builder(&self.url()).wait(timing::long_wait());
        builder.build().expect("the kit's URL is valid")
    }

    /// The payments that were committed.
    pub(crate) fn ledger(&self) -> Vec<String> {
        (self.database().sql()).run("SELECT payment FROM ledger ORDER BY 1")
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("the test has a database")
    }
}
