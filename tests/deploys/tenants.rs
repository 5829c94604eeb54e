//! The guide's advice for tenants: ids that repeat, quotas that change, and the keys of jobs.

use std::cell::RefCell;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::http::{Request, request::Parts};
use axum::{Router, body::Body, routing::post};
use lockruntime::testing::TestLocks;
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock, key};
use sqlx::{PgConnection, PgPool};
use tests_postgres::{Postgres, pool};
use tower_service::Service;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Each tenant's request and its retry.
const REQUESTS: [&str; 4] = ["acme", "zenith", "acme", "zenith"];

/// The keys of "Rows first, then a provider" in the `within` guide.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Key {
    Row,
    Charge,
    Provider,
}

/// The idempotency key of each charge.
#[derive(Default)]
struct Provider(RefCell<Vec<String>>);

impl Provider {
    fn charge(&self, key: String) -> usize {
        let mut keys = self.0.borrow_mut();
        let known = keys.iter().position(|known| *known == key);
        known.unwrap_or_else(|| {
            keys.push(key);
            keys.len() - 1
        })
    }
}

#[distributed_lock(key = "payment:<tenant>:<user>:<key>", once = "24h", within = tx)]
async fn pay(tx: &mut PgConnection, tenant: &str, user: i64, key: &str) -> Result<i64, Failure> {
    let insert = sqlx::query_scalar("INSERT INTO payments DEFAULT VALUES RETURNING id");
    Ok(insert.fetch_one(tx).await?)
}

#[distributed_lock(
    key = "charge:<tenant>:<id>",
    once = "24h",
    on_interrupted = "run",
    ignore(send)
)]
async fn charge(tenant: &str, id: i64, send: impl FnOnce() -> usize) -> Result<usize, Failure> {
    Ok(send())
}

/// Checks out with the tenant in all keys but `omitted`. Returns the numbers of rows and charges.
async fn check_out(db: &PgPool, omitted: Option<Key>) -> Result<(i64, usize), Failure> {
    let empty = "TRUNCATE acme.payments, zenith.payments, lockruntime.commits RESTART IDENTITY";
    sqlx::query(empty).execute(db).await?;
    let locks = LockManager::memory();
    let provider = Provider::default();
    for tenant in REQUESTS {
        let name_in = |key| if omitted == Some(key) { "all" } else { tenant };
        let mut tx = db.begin().await?;
        let choose_schema = sqlx::query("SELECT set_config('search_path', $1, true)");
        choose_schema.bind(tenant).execute(&mut *tx).await?;
        let id = locks
            .scope(pay(&mut tx, name_in(Key::Row), 1, "order-1"))
            .await?;
        tx.commit().await?;
        let send = || provider.charge(format!("payment:{}:{id}", name_in(Key::Provider)));
        locks.scope(charge(name_in(Key::Charge), id, send)).await?;
    }
    let count =
        "SELECT count(*) FROM (TABLE acme.payments UNION ALL TABLE zenith.payments) AS paid";
    let rows = sqlx::query_scalar(count).fetch_one(db).await?;
    Ok((rows, provider.0.into_inner().len()))
}

#[tokio::test]
async fn tenants_with_equal_ids_each_pay_once_only_with_the_tenant_in_every_key() {
    let postgres = Postgres::start(&["fsync=off"]).await;
    postgres.create_bank("tenants", "read committed").await;
    let db = pool(&postgres.url("postgres", "tenants"), 1);
    let schemas = "CREATE SCHEMA acme CREATE TABLE payments (id bigserial);
                   CREATE SCHEMA zenith CREATE TABLE payments (id bigserial)";
    sqlx::raw_sql(schemas).execute(&db).await.unwrap();
    for (omitted, rows, charges) in [
        (None, 2, 2),
        (Some(Key::Row), 1, 2),
        (Some(Key::Charge), 2, 1),
        (Some(Key::Provider), 2, 1),
    ] {
        let counts = check_out(&db, omitted).await.unwrap();
        assert_eq!(counts, (rows, charges), "{omitted:?}");
    }
}

#[derive(Clone)]
struct User {
    tenant: &'static str,
    id: i64,
}

async fn count_charges_behind_the_layer(name: fn(&User) -> String) -> u32 {
    let locks = TestLocks::new();
    let charges = Arc::new(AtomicU32::new(0));
    let bank = Arc::clone(&charges);
    let handle = async move || bank.fetch_add(1, Ordering::SeqCst).to_string();
    let user = move |request: &Parts| request.extensions.get().map(name);
    let layer = IdempotencyKeys::per_user(locks.manager().clone(), DAY, user)
        .on_interrupted(OnInterrupted::Run);
    let mut app: Router = Router::new().route("/", post(handle)).layer(layer);
    for tenant in REQUESTS {
        let request = Request::post("/").header("Idempotency-Key", "order-1");
        let request = request.extension(User { tenant, id: 1 });
        let response = app.call(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.unwrap().status(), 200);
    }
    charges.load(Ordering::SeqCst)
}

#[tokio::test(start_paused = true)]
async fn users_with_equal_ids_each_pay_once_only_if_per_user_names_their_tenant() {
    let with_tenant = |User { tenant, id }: &User| format!("{tenant}:{id}");
    assert_eq!(count_charges_behind_the_layer(with_tenant).await, 2);
    let without_tenant = |user: &User| user.id.to_string();
    assert_eq!(count_charges_behind_the_layer(without_tenant).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_quota_in_the_key_can_change_while_calls_run_and_admits_the_sum() {
    let process = TestLocks::new();
    let locks = process.manager();
    let mut holders = Vec::new();
    for quota in [2, 3] {
        let key = key!("export:acme:<quota>");
        let request = || locks.lock(&key).permits(quota);
        for _ in 0..quota {
            holders.push(request().try_acquire().await.unwrap());
        }
        assert!(request().try_acquire().await.unwrap_err().is_busy());
    }
    assert!(holders.iter().all(|guard| guard.is_held()));

    let on_the_old_key = locks.lock("export:acme:2").permits(3).acquire().await;
    assert!(matches!(
        on_the_old_key,
        Err(LockError::PermitsDiffer { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_whose_id_is_a_period_gets_an_error_unless_the_job_has_its_own_prefix() {
    #[distributed_lock(
        key = "billing:<tenant>",
        once = "24h",
        on_interrupted = "run",
        fingerprint = false
    )]
    async fn bill(tenant: u64, charges: &mut u32) -> Result<(), LockError> {
        *charges += 1;
        Ok(())
    }
    for (job_key, expected) in [("job:billing", 1), ("billing", 0)] {
        let process = TestLocks::new();
        let locks = process.manager();
        let (sender, mut periods) = tokio::sync::mpsc::unbounded_channel();
        let job = locks.every(job_key, DAY).until_success();
        tokio::spawn(job.run(move |run| ready(sender.send(run.period()))));
        let tenant = periods.recv().await.unwrap();
        let mut charges = 0;
        let outcome = locks.scope(bill(tenant, &mut charges)).await;
        assert_eq!(
            (charges, outcome.is_ok()),
            (expected, expected == 1),
            "{job_key}"
        );
    }
}
