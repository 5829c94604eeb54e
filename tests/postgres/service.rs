//! The service of the guide to `within`. The build script takes the program and its test from that page.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use examples::Call;
use futures_util::future::join_all;
use sqlx::PgPool;
use tests::server::Port;
use tests::{Child, RedisServer, timing};
use tests_postgres::{execute, pool};

use crate::bank::SERVERS;

const PAGE: &str = include_str!("../../lockruntime/src/docs/guide/within.md");
const MIGRATIONS: [&str; 2] = [
    include_str!("../../examples/within/migrations/1_lockruntime.sql"),
    include_str!("../../examples/within/migrations/2_payments.sql"),
];

/// A new database with these migrations, as `#[sqlx::test]` makes it.
async fn database(name: &str, migrations: &[&str]) -> (String, PgPool) {
    SERVERS.postgres.create(name, "read committed").await;
    let url = SERVERS.postgres.url("postgres", name);
    execute(&url, &migrations.concat()).await;
    let db = pool(&url, 2);
    (url, db)
}

async fn column(db: &PgPool, query: &'static str) -> Vec<String> {
    sqlx::query_scalar(query).fetch_all(db).await.unwrap()
}

struct Instance {
    process: Child,
    address: SocketAddr,
    _port: Port,
}

impl Instance {
    async fn start(database: &str, lock_url: Option<&str>) -> Self {
        let port = Port::claim();
        let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let mut command = Command::new(env!("CARGO_BIN_EXE_within_service"));
        command.env_remove("LOCK_URL").env_remove("RUST_LOG");
        command.envs(lock_url.map(|url| ("LOCK_URL", url)));
        command.env("DATABASE_URL", database);
        command.env("ADDRESS", address.to_string());
        command.stdout(Stdio::piped());
        let process = Child::start(command).unwrap();
        let listens = || TcpStream::connect(address).is_ok();
        timing::until("it listens", timing::timeout(), listens).await;
        Self {
            process,
            address,
            _port: port,
        }
    }

    async fn post(&self, path: &str, headers: &[&str], json: &str) -> (u16, String) {
        let call = Call::post_with(self.address, path, headers, json).await;
        let response = timing::soon("it responds", call.unwrap().response()).await;
        let response = response.unwrap();
        (response.status, response.content)
    }

    async fn pay(&self, key: &str, cents: &str) -> (u16, String) {
        let header = format!("Idempotency-Key: {key}");
        self.post("/users/7/payments", &[&header], cents).await
    }

    fn log(mut self) -> String {
        let mut out = self.process.pipes().stdout.take().unwrap();
        self.process.kill();
        let mut log = String::new();
        out.read_to_string(&mut log).unwrap();
        log
    }
}

#[test]
fn the_example_is_the_service_of_the_page() {
    let blocks = PAGE.split("```rust,ignore\n").skip(1);
    let blocks = Vec::from_iter(blocks.map(|block| block.split("```").next().unwrap()));
    let [function, routes, main, test, _] = blocks[..] else {
        panic!("{blocks:?}")
    };
    assert_eq!(main, include_str!("../../examples/within/src/main.rs"));
    assert_eq!(
        [function, routes, test].join("\n"),
        include_str!("../../examples/within/src/payments.rs")
    );
    assert_eq!(MIGRATIONS[0], lockruntime::schema::WITHIN);
    assert!(PAGE.contains(&format!("echo '{}' >", MIGRATIONS[1].trim())));
}

#[tokio::test]
async fn two_instances_make_one_row_for_each_key_and_start_no_thread() {
    let (url, db) = database("service", &MIGRATIONS).await;
    let instances = join_all([(); 2].map(|()| Instance::start(&url, None))).await;
    for (key, id) in [("8e03", 1), ("a:b", 2)] {
        let duplicates = instances.iter().cycle().take(8);
        for response in join_all(duplicates.map(|it| it.pay(key, "990"))).await {
            assert_eq!(response, (200, format!("payment {id}\n")));
        }
    }
    let first = instances.first().unwrap();
    assert_eq!(first.pay("8e03", "991").await.0, 422);
    assert_eq!(first.pay("", "990").await.0, 422);
    assert_eq!(first.post("/users/7/payments", &[], "990").await.0, 400);
    let cents = column(&db, "SELECT cents::text FROM payments").await;
    assert_eq!(cents, ["990", "990"]);

    #[cfg(target_os = "linux")]
    for thread in std::fs::read_dir(format!("/proc/{}/task", first.process.id())).unwrap() {
        let name = std::fs::read_to_string(thread.unwrap().path().join("comm"));
        assert_ne!(name.unwrap_or_default().trim(), "lockruntime");
    }
}

#[tokio::test]
async fn without_the_schema_the_log_of_the_service_names_the_short_file() {
    let (url, _) = database("service_without_schema", &MIGRATIONS[1..]).await;
    let instance = Instance::start(&url, None).await;
    assert_eq!(instance.pay("8e03", "990").await.0, 503);
    let log = instance.log();
    assert!(log.contains("WARN") && log.contains("within.sql"), "{log}");
}

#[tokio::test]
async fn after_the_readme_both_kinds_of_lock_have_the_names_that_the_reader_chose() {
    let (url, db) = database("service_after_readme", &MIGRATIONS).await;
    let redis = RedisServer::start();
    // other names than those of the static manager, to show which manager a call uses
    let lock_url = format!("redis://{}?app=shop&env=test", redis.address());
    let instance = Instance::start(&url, Some(&lock_url)).await;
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
    include!(concat!(env!("OUT_DIR"), "/guide_within.rs"));

    #[tokio::test]
    async fn its_test_passes_beside_others_without_any_set_up() {
        let test = async |name| {
            let (_, db) = super::database(name, &super::MIGRATIONS).await;
            a_repeated_request_pays_once(db).await;
        };
        tokio::join!(test("page_test_1"), test("page_test_2"));
    }
}
