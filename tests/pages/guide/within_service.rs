//! The service of the guide to `within`, and its test.

use sqlx::PgPool;
use tests::RedisServer;

use super::database;
use super::instance::Instance;

const PAGE: &str = include_str!("../../../lockruntime/src/docs/guide/within.md");
pub(super) const MIGRATIONS: [&str; 2] = [
    include_str!("../../../examples/within/migrations/1_lockruntime.sql"),
    include_str!("../../../examples/within/migrations/2_payments.sql"),
];

async fn column(db: &PgPool, query: &'static str) -> Vec<String> {
    sqlx::query_scalar(query).fetch_all(db).await.unwrap()
}

impl Instance {
    async fn pay(&self, key: &str, cents: &str) -> (u16, String) {
        let header = format!("Idempotency-Key: {key}");
        self.post("/users/7/payments", &[&header], cents).await
    }
}

#[test]
fn the_example_has_the_migrations_of_the_page() {
    assert_eq!(MIGRATIONS[0], lockruntime::schema::WITHIN);
    assert!(PAGE.contains(&format!("echo '{}' >", MIGRATIONS[1].trim())));
}

#[tokio::test]
async fn it_refuses_bad_requests_and_starts_no_thread() {
    let (url, db) = database("service", &MIGRATIONS).await;
    let first = Instance::start("within", &url, None).await;
    for (key, id) in [("8e03", 1), ("\"8e03\"", 1), ("a:b", 2), ("cobrança-17", 3)] {
        assert_eq!(
            first.pay(key, "990").await,
            (200, format!("payment {id}\n"))
        );
    }
    assert_eq!(first.pay("8e03", "991").await.0, 422);
    assert_eq!(first.pay("negative", "-5").await.0, 422);
    for key in ["", "\"\""] {
        assert_eq!(first.pay(key, "990").await.0, 400, "{key}");
    }
    assert_eq!(first.post("/users/7/payments", &[], "990").await.0, 400);
    let cents = column(&db, "SELECT cents::text FROM payments").await;
    assert_eq!(cents, ["990", "990", "990"]);

    #[cfg(target_os = "linux")]
    for thread in std::fs::read_dir(format!("/proc/{}/task", first.process.id())).unwrap() {
        let name = std::fs::read_to_string(thread.unwrap().path().join("comm"));
        assert_ne!(name.unwrap_or_default().trim(), "lockruntime");
    }
}

#[tokio::test]
async fn without_the_schema_the_log_of_the_service_names_the_short_file() {
    let (url, _) = database("service_without_schema", &MIGRATIONS[1..]).await;
    let instance = Instance::start("within", &url, None).await;
    assert_eq!(instance.pay("8e03", "990").await.0, 503);
    let log = instance.log();
    assert!(log.contains("WARN") && log.contains("within.sql"), "{log}");
}

#[tokio::test]
async fn after_the_readme_both_kinds_of_lock_have_the_names_that_the_reader_chose() {
    let (url, db) = database("service_after_readme", &MIGRATIONS).await;
    let redis = RedisServer::start_durable();
    // other names than those of the static manager, to show which manager a call uses
    let lock_url = format!("redis://{}?app=shop&env=test", redis.address());
    tests::lockctl::init(&lock_url);
    let instance = Instance::start("within_after_readme", &url, Some(&lock_url)).await;
    for _ in 0..2 {
        let paid = instance.pay("8e03", "990").await;
        assert_eq!(paid, (200, "payment 1\n".to_owned()));
    }
    let keys = column(&db, "SELECT key FROM lockruntime.commits").await;
    assert_eq!(keys, ["lib_lock:billing:prod:payment:7:8e03"]);

    let paid = instance.post("/boletos/42/pay", &[], "").await;
    assert_eq!(paid, (200, "boleto 42 is paid\n".to_owned()));
    assert!(!redis.raw().keys("*:shop:test:boleto:42*").is_empty());
    let log = instance.log();
    assert!(!log.contains("app` and `env"), "{log}");
}

#[expect(
    dead_code,
    unreachable_pub,
    reason = "the page's test doesn't use the routes"
)]
mod page {
    use tests_postgres::sqlx_without_macros as sqlx;

    include!("../../../examples/within/src/payments.rs");

    #[tokio::test]
    async fn its_test_passes_beside_others_without_any_set_up() {
        let test = async |name| {
            let (_, db) = super::database(name, &super::MIGRATIONS).await;
            a_repeated_request_pays_once(db).await;
        };
        tokio::join!(test("page_test_1"), test("page_test_2"));
    }
}
