//! The server of all programs, with their pools, and a connection that watches them. One program runs at a time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use deadpool_postgres::tokio_postgres::{self, NoTls, Row};
use lockruntime::LockManager;
use tests::timing;
use tests_postgres::{Kind, Pool, Postgres, ROLE};

use crate::program::{Isolation, Key};

/// A *scope* has the rows of one program. The ledger has no unique constraint, so it shows every double payment.
const TABLES: &str = "
    CREATE TABLE entries (scope bigint NOT NULL, entry bigint NOT NULL);
    CREATE INDEX ON entries (scope);
    CREATE TABLE balances (scope bigint, account text, amount bigint NOT NULL);
    CREATE INDEX ON balances (scope, account);
    GRANT ALL ON entries, balances TO PUBLIC";

const SETTINGS: [&str; 4] = [
    "fsync=off",
    "enable_seqscan=off",
    "jit=off",
    "deadlock_timeout=100ms",
];

pub(crate) struct Database {
    postgres: Postgres,
    watcher: tokio_postgres::Client,
    pub(crate) locks: LockManager,
    pools: RefCell<Vec<(Kind, Isolation, Pools)>>,
    /// The last number that a scope or a barrier has got.
    number: Cell<i64>,
}

/// Each has one connection, so the next request finds whatever a call has left on it.
#[derive(Clone)]
pub(crate) struct Pools {
    pub(crate) own: Pool,
    pub(crate) beside: Pool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scope(pub(crate) i64);

impl Scope {
    pub(crate) fn key(self, key: Key) -> String {
        format!("{}-{key:?}", self.0)
    }
}

/// What has committed in a scope.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) entries: BTreeSet<usize>,
    pub(crate) balances: [(Key, i64); 2],
}

/// Holds a query back, so that it is certain to run when it is dropped.
pub(crate) struct Barrier<'a> {
    watcher: &'a tokio_postgres::Client,
    number: i64,
}

impl Barrier<'_> {
    /// A statement that waits until the barrier is lifted.
    pub(crate) fn wait(&self) -> String {
        format!("SELECT pg_advisory_xact_lock(0, {})", self.number)
    }

    pub(crate) async fn lift(self) {
        let unlock = format!("SELECT pg_advisory_unlock(0, {})", self.number);
        self.watcher.batch_execute(&unlock).await.unwrap();
    }
}

impl Database {
    pub(crate) async fn start() -> Self {
        let postgres = Postgres::start(&SETTINGS).await;
        postgres.create_bank("programs", "read committed").await;
        let url = postgres.url("postgres", "programs");
        let (watcher, traffic) = tokio_postgres::connect(&url, NoTls).await.unwrap();
        tokio::spawn(traffic);
        watcher.batch_execute(TABLES).await.unwrap();
        let locks = LockManager::builder()
            .url("memory://")
            .cache_statements(true)
            .app("programs")
            .environment("test");
        Self {
            postgres,
            watcher,
            locks: locks.lease(timing::long_lease()).build().unwrap(),
            pools: RefCell::default(),
            number: Cell::new(0),
        }
    }

    pub(crate) fn pools(&self, client: Kind, isolation: Isolation) -> Pools {
        let mut all = self.pools.borrow_mut();
        if let Some((.., pools)) = all.iter().find(|it| (it.0, it.1) == (client, isolation)) {
            return pools.clone();
        }
        let level = match isolation {
            Isolation::ReadCommitted => "read%5C%20committed",
            Isolation::RepeatableRead => "repeatable%5C%20read",
            Isolation::Serializable => "serializable",
        };
        let url = self.postgres.url(ROLE, "programs");
        let url = format!("{url}?options=-c%20default_transaction_isolation%3D{level}");
        let pools = Pools {
            own: client.pool(&url, 1),
            beside: client.pool(&url, 1),
        };
        all.push((client, isolation, pools.clone()));
        pools
    }

    /// Ends the connections of a program that has failed, so that they don't harm the next one.
    pub(crate) async fn reset(&self) {
        self.pools.borrow_mut().clear();
        let end = format!(
            "SELECT pg_advisory_unlock_all(); SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{ROLE}'"
        );
        self.watcher.batch_execute(&end).await.unwrap();
    }

    fn next_number(&self) -> i64 {
        self.number.update(|number| number + 1);
        self.number.get()
    }

    pub(crate) async fn new_scope(&self) -> Scope {
        let scope = self.next_number();
        let accounts = format!(
            "INSERT INTO balances SELECT {scope}, unnest('{{A, B, wanted, left, right}}'::text[]), 0"
        );
        self.watcher.batch_execute(&accounts).await.unwrap();
        Scope(scope)
    }

    pub(crate) async fn barrier(&self) -> Barrier<'_> {
        let (watcher, number) = (&self.watcher, self.next_number());
        let lock = format!("SELECT pg_advisory_lock(0, {number})");
        watcher.batch_execute(&lock).await.unwrap();
        Barrier { watcher, number }
    }

    async fn row(&self, query: &str) -> Row {
        self.watcher.query_typed_one(query, &[]).await.unwrap()
    }

    pub(crate) async fn rows(&self, Scope(scope): Scope) -> Rows {
        let query = format!(
            "SELECT array(SELECT entry FROM entries WHERE scope = {scope}), \
                    array(SELECT max(amount) FROM balances WHERE scope = {scope} AND account IN ('A', 'B') GROUP BY account ORDER BY account)"
        );
        let row = self.row(&query).await;
        let (entries, amounts): (Vec<i64>, Vec<i64>) = (row.get(0), row.get(1));
        Rows {
            entries: entries
                .into_iter()
                .map(|it| it.try_into().unwrap())
                .collect(),
            balances: [(Key::A, amounts[0]), (Key::B, amounts[1])],
        }
    }

    /// Whether somebody waits for a row or a key. A call with `transaction` polls its key, which the server doesn't show. So `polled`
    /// names the keys of such calls, which wait if those keys are taken.
    pub(crate) async fn is_somebody_blocked(&self, polled: &[String]) -> bool {
        let mut gates = vec!["NULL".to_owned()];
        for key in polled {
            if !self
                .locks
                .snapshot(lockruntime::raw(key))
                .await
                .unwrap()
                .waiting
                .is_empty()
            {
                return true;
            }
            gates.push(format!(
                "lockruntime.gate(sha256('lib_lock:programs:test:{key}'))"
            ));
        }
        // the locks of barriers have two numbers, which `objsubid` shows
        let query = format!(
            "SELECT EXISTS (SELECT FROM pg_locks WHERE objsubid IS DISTINCT FROM 2 \
             AND (NOT granted OR locktype = 'advisory' AND (classid::bigint << 32 | objid::bigint) IN ({})))",
            gates.join(", ")
        );
        self.row(&query).await.get(0)
    }
}
