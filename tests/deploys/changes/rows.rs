//! Changes of a function that only writes rows, on Redis and PostgreSQL. A timeout drops the call
//! after its write, and a crash also ends its connection.

use std::sync::LazyLock;

use lockruntime::{LockManager, distributed_lock};
use sqlx::{PgConnection, PgPool};
use tests::{RedisServer, calls, server, timing, wire};
use tests_postgres::{Postgres, ROLE, book, pool};
use tokio::sync::Notify;

use super::Version::{self, Middle, New, Old};
use super::{Ending, Failure, NEIGHBORS, list_cases};

static LOCKS: LazyLock<LockManager> =
    LazyLock::new(|| LockManager::without_storage(wire::APP, wire::ENVIRONMENT).unwrap());

struct Order {
    id: String,
    cents: u64,
    ending: Ending,
    hangs: Notify,
}

impl Order {
    fn new(id: &str, ending: Ending) -> Self {
        Self {
            id: id.into(),
            cents: 990,
            ending,
            hangs: Notify::new(),
        }
    }

    async fn insert(&self, tx: &mut PgConnection) -> Result<i64, Failure> {
        let receipt = book(tx, &self.id).await?;
        match self.ending {
            Ending::Success => return Ok(receipt),
            Ending::Decline => return Err("declined".into()),
            Ending::Timeout => {}
            Ending::Crash => {
                let kill = sqlx::query("SELECT pg_terminate_backend(pg_backend_pid())");
                kill.execute(tx).await.unwrap_err();
            }
        }
        self.hangs.notify_one();
        std::future::pending().await
    }
}

// Begin key_changes.md
#[distributed_lock(key = "order:<order.id>", once = "24h", on_interrupted = "run", fingerprint = order.cents, wait = "8s")]
async fn pay(db: &PgPool, order: &Order) -> Result<i64, Failure> {
    let mut tx = db.begin().await?;
    let id = record(&mut tx, order).await?;
    tx.commit().await?;
    Ok(id)
}

#[distributed_lock(key = "order:<order.id>", once = "24h", fingerprint = order.cents, wait = "8s", within = tx, manager = LOCKS)]
async fn record(tx: &mut PgConnection, order: &Order) -> Result<i64, Failure> {
    order.insert(tx).await // your statements
}
// End key_changes.md

#[distributed_lock(
    key = "order:<order.id>",
    once = "24h",
    on_interrupted = "run",
    result_name = "pay",
    fingerprint = false
)]
async fn pay_without_within(db: &PgPool, order: &Order) -> Result<i64, Failure> {
    commit(db, async |tx| order.insert(tx).await).await
}

async fn commit(
    db: &PgPool,
    write: impl AsyncFnOnce(&mut PgConnection) -> Result<i64, Failure>,
) -> Result<i64, Failure> {
    let mut tx = db.begin().await?;
    let id = write(&mut tx).await?;
    tx.commit().await?;
    Ok(id)
}

struct Site {
    db: PgPool,
    locks: LockManager,
    postgres: Postgres,
    _redis: RedisServer,
}

impl Site {
    async fn start() -> Self {
        let postgres = Postgres::start(&["fsync=off"]).await;
        postgres.create_bank("rows", "read committed").await;
        let redis = RedisServer::start_durable();
        let locks = calls::patient(redis.manager_builder()).build().unwrap();
        calls::connect(&locks).await;
        Self {
            db: pool(&postgres.url(ROLE, "rows"), 4),
            locks,
            postgres,
            _redis: redis,
        }
    }

    /// Checks that each order has one row, which all its retries return.
    async fn assert_one_row_each(
        &self,
        call: impl AsyncFn(Version, &Order) -> Result<i64, Failure>,
    ) {
        let call = async |version, order: &Order| {
            timing::soon("the call ends", self.locks.scope(call(version, order))).await
        };
        for case @ (first, ending, retry) in list_cases() {
            let order = Order::new(&format!("{case:?}"), ending);
            tokio::select! {
                outcome = call(first, &order) => {
                    assert_eq!(outcome.is_ok(), ending == Ending::Success, "{outcome:?}");
                }
                () = order.hangs.notified() => {}
            }
            let order = Order::new(&order.id, Ending::Success);
            for version in [retry, first] {
                let receipt = call(version, &order).await.unwrap();
                assert_eq!(self.read_rows(&order).await, [receipt], "{case:?}");
            }
        }
        for case @ (first, second) in NEIGHBORS {
            let order = Order::new(&format!("{case:?}"), Ending::Success);
            let (one, other) = tokio::join!(call(first, &order), call(second, &order));
            let rows = self.read_rows(&order).await;
            assert_eq!(rows.len(), 1, "{case:?}");
            for outcome in [one, other] {
                match outcome {
                    Ok(receipt) => assert_eq!(rows, [receipt], "{case:?}"),
                    // `transaction` can fence a rival out, which then retries.
                    Err(_) => assert_eq!(rows, [call(first, &order).await.unwrap()], "{case:?}"),
                }
            }
        }
    }

    async fn read_rows(&self, order: &Order) -> Vec<i64> {
        let query = sqlx::query_scalar("SELECT receipt FROM ledger WHERE payment = $1");
        query.bind(&order.id).fetch_all(&self.db).await.unwrap()
    }
}

#[tokio::test]
async fn a_plain_once_around_the_transaction_adds_within_without_a_second_row() {
    let site = Site::start().await;
    let call = async |version, order: &Order| match version {
        Old => pay_without_within(&site.db, order).await,
        Middle => pay(&site.db, order).await,
        New => commit(&site.db, async |tx| record(tx, order).await).await,
    };
    site.assert_one_row_each(call).await;
    assert_eq!(tests::logs::warnings_about(&["order:<order.id>"]).len(), 1);

    let order = Order::new("without the middle version", Ending::Success);
    for version in [Old, New] {
        site.locks.scope(call(version, &order)).await.unwrap();
    }
    assert_eq!(site.read_rows(&order).await.len(), 2);
}

#[distributed_lock(key = "<prefix>:<order.id>", once = "24h", within = tx, manager = locks, fingerprint = false)]
async fn write(
    tx: &mut PgConnection,
    locks: &LockManager,
    prefix: &str,
    order: &Order,
) -> Result<i64, Failure> {
    order.insert(tx).await
}

#[tokio::test]
async fn the_plain_once_and_within_can_share_their_manager() {
    #[distributed_lock(
        key = "shared:<order.id>",
        once = "24h",
        on_interrupted = "run",
        result_name = "write",
        fingerprint = false
    )]
    async fn write_and_commit(site: &Site, order: &Order) -> Result<i64, Failure> {
        commit(&site.db, async |tx| {
            write(tx, &site.locks, "shared", order).await
        })
        .await
    }
    let site = Site::start().await;
    let order = Order::new("1", Ending::Success);
    let receipt = site
        .locks
        .scope(write_and_commit(&site, &order))
        .await
        .unwrap();
    assert_eq!(site.read_rows(&order).await, [receipt]);
}

async fn change_with_within(new_locks: &LockManager, new_prefix: &str) {
    #[distributed_lock(key = "old:<order.id>", once = "24h", result_name = "write", within = tx, manager = LOCKS, fingerprint = false)]
    async fn write_both(
        tx: &mut PgConnection,
        locks: &LockManager,
        prefix: &str,
        order: &Order,
    ) -> Result<i64, Failure> {
        write(tx, locks, prefix, order).await
    }
    let site = Site::start().await;
    site.assert_one_row_each(async |version, order| {
        commit(&site.db, async |tx| match version {
            Old => write(tx, &LOCKS, "old", order).await,
            Middle => write_both(tx, new_locks, new_prefix, order).await,
            New => write(tx, new_locks, new_prefix, order).await,
        })
        .await
    })
    .await;
}

#[tokio::test]
async fn within_on_both_functions_changes_the_key() {
    change_with_within(&LOCKS, "new").await;
}

#[tokio::test]
async fn within_on_both_functions_changes_the_app() {
    change_with_within(
        &LockManager::without_storage("renamed", "prod").unwrap(),
        "old",
    )
    .await;
}

#[distributed_lock(key = "<prefix>:<order.id>", once = "24h", result_name = "write", transaction = tx, pool = db, fingerprint = false)]
async fn transact(db: &PgPool, prefix: &str, order: &Order) -> Result<i64, Failure> {
    order.insert(tx).await
}

#[tokio::test]
async fn within_inside_a_function_with_transaction_changes_its_key() {
    #[distributed_lock(key = "old:<order.id>", once = "24h", result_name = "write", transaction = tx, pool = db, fingerprint = false)]
    async fn transact_both(
        db: &PgPool,
        locks: &LockManager,
        order: &Order,
    ) -> Result<i64, Failure> {
        write(tx, locks, "new", order).await
    }
    let site = Site::start().await;
    site.assert_one_row_each(async |version, order| match version {
        Old => transact(&site.db, "old", order).await,
        Middle => transact_both(&site.db, &site.locks, order).await,
        New => transact(&site.db, "new", order).await,
    })
    .await;
}

#[tokio::test]
async fn the_results_of_transaction_survive_a_new_backend() {
    let site = Site::start().await;
    let builder = server::manager_builder(&server::unnamed(&site.postgres.url(ROLE, "rows")));
    let builder = builder.app(wire::APP).environment(wire::ENVIRONMENT);
    let on_postgres = calls::patient(builder).build().unwrap();
    calls::connect(&on_postgres).await;
    site.assert_one_row_each(async |version, order| {
        let locks = if version == Middle {
            &on_postgres
        } else {
            &site.locks
        };
        locks.scope(transact(&site.db, "old", order)).await
    })
    .await;
}
