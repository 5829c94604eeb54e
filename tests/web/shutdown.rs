//! Runs the examples as separate processes, and stops them with SIGTERM, like a container.

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use examples::{Call, Response};
use tests::server::Raw;
use tests::{Child, RedisServer, tidy, timing, wire};
use tokio::task::JoinSet;

const HOLDERS: u64 = 50;
const WAITERS: u64 = 20;

/// How long a charge takes. All charges must begin before the first one ends.
fn charge() -> Duration {
    timing::millis(2_500)
}

fn budget() -> Duration {
    timing::millis(5_000)
}

/// A running example server.
struct Program {
    child: Child,
    address: SocketAddr,
}

impl Program {
    fn start(program: &str, redis: &RedisServer, charge: Duration) -> Self {
        let mut command = Command::new(program);
        command
            .arg("127.0.0.1:0")
            .env("LOCK_URL", redis.url())
            .env("CHARGE_MS", charge.as_millis().to_string())
            .env("BUDGET_MS", budget().as_millis().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = Child::start(command).expect("the example was built with the tests");
        let mut line = String::new();
        let output = child.pipes().stdout.as_mut().expect("it is piped");
        BufReader::new(output)
            .read_line(&mut line)
            .expect("it says where it listens");
        let address = line
            .trim()
            .strip_prefix("listening on http://")
            .and_then(|address| address.parse().ok())
            .unwrap_or_else(|| panic!("it says {line:?}"));
        Self { child, address }
    }

    async fn pay(&self, boleto: u64) -> Call {
        Call::post(self.address, &format!("/boletos/{boleto}/pay"), "")
            .await
            .expect("it listens")
    }

    /// Starts fifty handlers that hold their locks, and twenty that wait for the first handler's lock.
    async fn fill(&self, raw: &Raw) -> (Vec<Call>, Vec<Call>) {
        let mut holders = Vec::new();
        for boleto in 0..HOLDERS {
            holders.push(self.pay(boleto).await);
        }
        timing::until("all of them hold", timing::timeout(), || {
            (0..HOLDERS).all(|boleto| raw.has(&record(boleto)))
        })
        .await;
        let mut waits = Vec::new();
        for _ in 0..WAITERS {
            waits.push(self.pay(0).await);
        }
        timing::until("all of them wait", timing::timeout(), || {
            raw.run::<u64>(&["ZCARD", &wire::queue("boleto:0")]) == WAITERS
        })
        .await;
        (holders, waits)
    }

    /// Waits until the program exits successfully. Returns its standard error.
    fn end(&mut self) -> String {
        let status = self.child.wait();
        let mut printed = String::new();
        let errors = self.child.pipes().stderr.as_mut().expect("it is piped");
        errors.read_to_string(&mut printed).expect("it is text");
        assert!(status.success(), "it ended with {status}: {printed}");
        printed
    }
}

fn record(boleto: u64) -> String {
    wire::record(&format!("boleto:{boleto}"))
}

async fn responses(calls: Vec<Call>) -> Vec<Response> {
    let mut responses = JoinSet::new();
    for call in calls {
        responses.spawn(async move { call.response().await.expect("a response") });
    }
    responses.join_all().await
}

/// Waiters are refused, and running handlers finish and respond. The program removes all keys and tickets before it exits.
async fn stops_in_order(program: &str) {
    let redis = RedisServer::start();
    let raw = redis.raw();
    let mut program = Program::start(program, &redis, charge());
    let (holders, waits) = program.fill(&raw).await;
    program.child.terminate();
    let refused = timing::soon("those who wait get a response", responses(waits)).await;
    assert!(
        refused.iter().all(|response| response.status == 503),
        "{refused:?}"
    );
    let done = timing::soon("the bodies end", responses(holders)).await;
    assert!(
        done.iter().all(|response| response.status == 200),
        "{done:?}"
    );
    assert_eq!(program.end(), "");
    // the examples' lease is 30 s, so the locks were released and didn't expire
    assert_eq!(tidy::left_behind(&raw), Vec::<String>::new());
}

/// If bodies take too long, the program stops them and releases their locks , long before they would end.
async fn stops_long_bodies(program: &str) {
    let redis = RedisServer::start();
    let raw = redis.raw();
    let mut program = Program::start(program, &redis, budget() * 10);
    let (holders, waits) = program.fill(&raw).await;
    program.child.terminate();
    drop(waits);
    let stopped = timing::soon("the bodies are stopped", responses(holders)).await;
    assert!(
        stopped.iter().all(|response| response.status == 503),
        "{stopped:?}"
    );
    assert_eq!(program.end(), "");
    assert_eq!(tidy::left_behind(&raw), Vec::<String>::new());
}

/// If Redis hangs, the program still exits when its shutdown budget ends. Locks that it couldn't release expire with their lease.
async fn stops_with_a_hanging_redis(program: &str) {
    let mut redis = RedisServer::start();
    let raw = redis.raw();
    let mut program = Program::start(program, &redis, budget() * 10);
    let (holders, waits) = program.fill(&raw).await;
    redis.pause();
    program.child.terminate();
    let refused = timing::soon("those who wait get a response", responses(waits)).await;
    assert!(
        refused.iter().all(|response| response.status == 503),
        "{refused:?}"
    );
    let stopped = timing::soon("the bodies are stopped", responses(holders)).await;
    assert!(
        stopped.iter().all(|response| response.status == 503),
        "{stopped:?}"
    );
    assert_eq!(program.end(), "");
    redis.resume();
    for key in raw.keys("lib_*") {
        // `left` panics if a key has no expiry; a key may expire during the check
        let _left = raw.left(&key);
    }
}

macro_rules! over {
    ($($framework:ident: $program:literal),*) => {
        $(
            mod $framework {
                const PROGRAM: &str = env!($program);

                #[tokio::test(flavor = "multi_thread")]
                async fn a_shutdown_refuses_waiters_and_lets_bodies_finish() {
                    super::stops_in_order(PROGRAM).await;
                }

                #[tokio::test(flavor = "multi_thread")]
                async fn a_shutdown_stops_long_bodies() {
                    super::stops_long_bodies(PROGRAM).await;
                }

                #[tokio::test(flavor = "multi_thread")]
                async fn a_shutdown_ends_although_redis_hangs() {
                    super::stops_with_a_hanging_redis(PROGRAM).await;
                }
            }
        )*
    };
}

over!(axum: "CARGO_BIN_EXE_axum_handler", actix: "CARGO_BIN_EXE_actix_handler");
