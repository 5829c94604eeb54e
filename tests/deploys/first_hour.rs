//! Follows the README on Redis, and the payments guide on PostgreSQL, with the pages' own code and URLs.

use std::io::read_to_string;
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use examples::{Call, FakeBank};
use futures_util::future::join_all;
use tests::postgres::PostgresServer;
use tests::server::Port;
use tests::{Child, RedisServer, timing};

const README: &str = include_str!("../../README.md");
const GUIDE: &str = include_str!("../../lockruntime/src/docs/guide/payments.md");

struct Machine {
    redis: RedisServer,
    postgres: PostgresServer,
    bank: FakeBank,
}

impl Machine {
    /// Starts the page's two instances, and sends boleto 42 to both. Returns how long that took,
    /// and how often they printed that they charge.
    async fn follow(&self, page: &str, program: &str, argument: &str) -> (Duration, usize) {
        let mut instances = Vec::new();
        for line in page.lines().filter(|line| line.starts_with("$ LOCK_URL='")) {
            let url = line.split('\'').nth(1).unwrap();
            let database = format!("postgres@{}/postgres", self.postgres.address());
            let url = url.replace("user:password@127.0.0.1:5432/billing", &database);
            let port = Port::claim();
            let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
            let mut command = Command::new(program);
            command
                .arg(argument)
                .env(
                    "LOCK_URL",
                    url.replace("127.0.0.1:6379", &self.redis.address()),
                )
                .env("ADDRESS", address.to_string())
                .env("BANK_URL", self.bank.url())
                .env("NO_PROXY", "127.0.0.1")
                .stdout(Stdio::piped());
            instances.push((Child::start(command).unwrap(), address));
            let listens = || TcpStream::connect(address).is_ok();
            timing::until("it listens", timing::timeout(), listens).await;
        }
        assert_eq!(instances.len(), 2);

        let started = Instant::now();
        join_all(instances.iter().map(async |(_, address)| {
            let call = Call::post(*address, "/boletos/42/pay", r#"{"cents": 990}"#).await;
            let response = timing::soon("it responds", call.unwrap().response())
                .await
                .unwrap();
            assert_eq!(response.status, 200, "{response:?}");
        }))
        .await;
        let elapsed = started.elapsed();

        let mut charges = 0;
        for (mut process, _) in instances {
            process.terminate();
            let output = read_to_string(process.pipes().stdout.take().unwrap()).unwrap();
            charges += output.matches("charging boleto 42").count();
        }
        (elapsed, charges)
    }
}

#[test]
fn the_readmes_first_program_prints_what_the_page_shows() {
    let (_, rest) = README
        .split_once("$ LOCK_URL=memory:// cargo run\n")
        .unwrap();
    let (shown, _) = rest.split_once("```").unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_page_services"))
        .arg("readme_turns")
        .env("LOCK_URL", "memory://")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), shown);
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}

#[tokio::test]
async fn the_readme_takes_turns_then_pays_once_and_the_guide_starts_on_an_empty_database() {
    let machine = Machine {
        redis: RedisServer::start_durable(),
        postgres: PostgresServer::start(&[]),
        bank: FakeBank::start("127.0.0.1:0", Duration::ZERO)
            .await
            .unwrap(),
    };
    let program = env!("CARGO_BIN_EXE_page_services");
    let (elapsed, charges) = machine.follow(README, program, "readme_first").await;
    assert!(elapsed >= Duration::from_secs(4), "the calls overlap");
    assert_eq!(charges, 2);

    let (_, rest) = README.split_once("$ lockctl --url '").unwrap();
    let (url, command) = rest.lines().next().unwrap().split_once("' ").unwrap();
    let url = url.replace("127.0.0.1:6379", &machine.redis.address());
    assert_eq!(tests::lockctl::lockctl(&url, &[command]).code, 0);
    let (_, charges) = machine.follow(README, program, "readme_once").await;
    assert_eq!(charges, 1);

    machine
        .follow(GUIDE, env!("CARGO_BIN_EXE_boleto_service"), "axum")
        .await;
    assert_eq!(machine.bank.charges_of(42).len(), 1);
}
