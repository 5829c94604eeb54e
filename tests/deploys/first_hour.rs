//! Follows the README on Redis, and the payments guide on both backends, with the pages' own code and URLs.

use std::io::read_to_string;
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use examples::{Call, FakeBank};
use futures_util::future::join_all;
use tests::lockctl::lockctl;
use tests::postgres::PostgresServer;
use tests::server::Port;
use tests::{Child, RedisServer, timing};

const README: &str = include_str!("../../README.md");
const GUIDE: &str = include_str!("../../lockruntime/src/docs/guide/payments.md");
const DUE_EVERY: Duration = Duration::from_secs(5);

struct Machine {
    redis: RedisServer,
    postgres: PostgresServer,
    bank: FakeBank,
}

impl Machine {
    /// Starts the page's two instances.
    async fn start(&self, page: &str, program: &str, argument: &str) -> Vec<(Child, SocketAddr)> {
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
        instances
    }

    /// Sends boleto 42 to both of the page's instances. Returns how long that took, and how often
    /// they printed that they charge.
    async fn follow(&self, page: &str, program: &str, argument: &str) -> (Duration, usize) {
        let instances = self.start(page, program, argument).await;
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

        (elapsed, stop_and_count(instances, "charging boleto 42"))
    }
}

fn stop_and_count(instances: Vec<(Child, SocketAddr)>, words: &str) -> usize {
    let mut count = 0;
    for (mut process, _) in instances {
        process.terminate();
        let output = read_to_string(process.pipes().stdout.take().unwrap()).unwrap();
        count += output.matches(words).count();
    }
    count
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
async fn the_readme_takes_turns_and_runs_its_job_and_the_guide_pays_once_on_both_backends() {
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

    let started = Instant::now();
    let instances = machine.start(README, program, "readme_job").await;
    let url = format!("redis://{}?app=demo&env=dev", machine.redis.address());
    let has_run = || lockctl(&url, &["jobs"]).out.contains("succeeded");
    timing::until("it runs", DUE_EVERY + timing::timeout(), has_run).await;
    let runs = stop_and_count(instances, "writing the report, attempt 1");
    let due_times = started.elapsed().div_duration_f64(DUE_EVERY).ceil();
    assert!((1.0..=due_times).contains(&(runs as f64)), "{runs}");

    let program = env!("CARGO_BIN_EXE_boleto_service");
    machine.follow(GUIDE, program, "axum").await;
    assert_eq!(machine.bank.charges_of(42).len(), 1);

    // The guide's last step declares a Redis, where boleto 42 is new again.
    let find_url = |start| {
        GUIDE
            .split_once(start)
            .unwrap()
            .1
            .split('\'')
            .next()
            .unwrap()
    };
    let redis = find_url("$ lockctl init --url '");
    let url = redis.replace("127.0.0.1:6379", &machine.redis.address());
    assert_eq!(lockctl(&url, &["init"]).code, 0);
    let on_redis = GUIDE.replace(find_url("$ LOCK_URL='"), redis);
    machine.follow(&on_redis, program, "axum").await;
    assert_eq!(machine.bank.charges_of(42).len(), 2);
}
