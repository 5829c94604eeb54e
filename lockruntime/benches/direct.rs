//! Compares `once` on the direct connection with `direct(false)`, in one run. `benches/README.md`
//! has the command and the method.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the benchmark spawns tasks, reads the clock and prints like an application"
)]

#[path = "../../tests/postgres/payment/delay.rs"]
mod delay;

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::Request;
use axum::http::request::Parts;
use futures_util::future::{join, join_all};
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use tests::RedisServer;
use tests::server::{ClientCertificate, Settings, named_builder};
use tower_service::Service;

const ROUNDS: usize = 21;
const WINDOW: Duration = Duration::from_millis(100);
const SMALL: usize = 24;
const LARGE: usize = 100 * 1_024;

#[derive(Clone, Copy, Debug)]
enum Work {
    NewKey,
    Replay,
    /// Two calls for each new key, at once.
    Duplicates,
    LargeNewKey,
    LargeReplay,
    /// A new key through `IdempotencyKeys`, without a socket.
    Layer,
}

#[derive(Clone)]
struct Payer {
    locks: LockManager,
    app: axum::Router,
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "refuse",
    fingerprint = "<size>",
    manager = locks,
    allow(expiring_mark)
)]
async fn pay(locks: &LockManager, id: u64, size: usize) -> Result<String, LockError> {
    lockruntime::start_effect();
    Ok("x".repeat(size))
}

impl Payer {
    fn new(url: &str, is_direct: bool) -> Self {
        let locks = named_builder(url).direct(is_direct);
        let locks = locks
            .durability(lockruntime::Durability::AppendfsyncAlways)
            .build();
        let locks = locks.expect("the test server's URL is valid");
        let user = |_: &Parts| Some("ana".to_owned());
        let keys = IdempotencyKeys::per_user(locks.clone(), Duration::from_secs(60), user);
        let app = axum::Router::new().fallback(async || "paid");
        let app = app.layer(keys.on_interrupted(OnInterrupted::Refuse));
        Self { locks, app }
    }

    async fn call(&mut self, work: Work, task: u64) {
        let new_id: u64 = rand::random();
        let pay = async |id, size| {
            let receipt = pay(&self.locks, id, size).await;
            assert_eq!(receipt.expect("the server works").len(), size);
        };
        match work {
            Work::NewKey => pay(new_id, SMALL).await,
            Work::Replay => pay(task, SMALL).await,
            Work::Duplicates => drop(join(pay(new_id, SMALL), pay(new_id, SMALL)).await),
            Work::LargeNewKey => pay(new_id, LARGE).await,
            Work::LargeReplay => pay(task, LARGE).await,
            Work::Layer => {
                let request = Request::post("/").header("idempotency-key", new_id);
                let request = request.body(Body::empty()).expect("it is valid");
                let Ok(response) = self.app.call(request).await;
                assert!(response.status().is_success());
                let body = axum::body::to_bytes(response.into_body(), SMALL).await;
                body.expect("it is complete");
            }
        }
    }

    /// Returns the calls a second, and the p99 of a call in ms.
    async fn measure(&self, work: Work, tasks: u64) -> [f64; 2] {
        // These calls store what the window replays, and keep the direct connection open.
        for _ in 0..3 {
            join_all((0..tasks).map(async |task| self.clone().call(work, task).await)).await;
        }
        let start = Instant::now();
        let callers = (0..tasks).map(|task| {
            let mut payer = self.clone();
            tokio::spawn(async move {
                let mut times = Vec::new();
                while start.elapsed() < WINDOW {
                    let called = Instant::now();
                    payer.call(work, task).await;
                    times.push(called.elapsed().as_secs_f64() * 1_000.0);
                }
                times
            })
        });
        let times = join_all(callers).await.into_iter();
        let times: Vec<_> = times.flat_map(|it| it.expect("no call fails")).collect();
        let rate = times.len() as f64 / start.elapsed().as_secs_f64();
        [rate, find_percentile(times, 99)]
    }
}

fn find_percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    let index = (values.len() - 1) * percent / 100;
    *values.select_nth_unstable_by(index, f64::total_cmp).1
}

/// Prints one row for each load whose name contains `filter`.
async fn compare(
    setup: &str,
    server: &RedisServer,
    url: &str,
    loads: &[(Work, u64)],
    filter: &str,
) {
    let [direct, indirect] = [true, false].map(|is_direct| Payer::new(url, is_direct));
    let raw = server.raw();
    for &(work, tasks) in loads {
        let name = format!("{setup} | {work:?} | {tasks}");
        if !name.contains(filter) {
            continue;
        }
        let measure = async |payer: &Payer| {
            raw.flush_unnoticed();
            payer.measure(work, tasks).await
        };
        let mut rounds = Vec::new();
        for round in 0..=ROUNDS {
            let [[rate, p99], [base_rate, base_p99]] = if round % 2 == 0 {
                [measure(&direct).await, measure(&indirect).await]
            } else {
                let baseline = measure(&indirect).await;
                [measure(&direct).await, baseline]
            };
            rounds.push((rate / base_rate, p99 / base_p99, base_rate));
        }
        // The first round is a warm-up.
        rounds.remove(0);
        let summarize = |figure: fn(&(f64, f64, f64)) -> f64| {
            [50, 25, 75]
                .map(|percent| find_percentile(rounds.iter().map(figure).collect(), percent))
        };
        let [rate, p99] = [summarize(|it| it.0), summarize(|it| it.1)]
            .map(|[median, low, high]| format!("{median:.2} ({low:.2} to {high:.2})"));
        let [baseline, ..] = summarize(|it| it.2);
        println!("| {name} | {rate} | {p99} | {baseline:.0} |");
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> std::io::Result<()> {
    use Work::{Duplicates, LargeNewKey, LargeReplay, Layer, NewKey, Replay};

    let filter = std::env::args().skip(1).find(|word| word != "--bench");
    let filter = filter.unwrap_or_default();
    println!(
        "| server | work | tasks | rate, relative | p99, relative | calls a second of `direct(false)` |"
    );
    println!("| --- | --- | --- | --- | --- | --- |");
    // Without automatic rewrites, whose forks would fall into single windows.
    let durable = || (Settings::default().append_only()).line("auto-aof-rewrite-percentage 0");
    // Without an fsync, the connections' costs show. A server that hides that passes as stated.
    let unsynced = || (durable().line("appendfsync no")).line("rename-command CONFIG \"\"");
    let server = RedisServer::with(unsynced());
    let mut loads = Vec::new();
    for work in [NewKey, Replay] {
        loads.extend([1, 16, 64, 256].map(|tasks| (work, tasks)));
    }
    for work in [Duplicates, LargeNewKey, LargeReplay, Layer] {
        loads.extend([1, 16].map(|tasks| (work, tasks)));
    }
    compare("loopback", &server, &server.url(), &loads, &filter).await;

    let distant = server.url_at(&format!("127.0.0.1:{}", delay::before(server.port())?));
    let loads = [(NewKey, 1), (Replay, 1), (Duplicates, 1), (LargeReplay, 1)];
    compare("1 ms away", &server, &distant, &loads, &filter).await;

    let loads = [(NewKey, 1), (NewKey, 64), (Replay, 1), (Replay, 64)];
    let server = RedisServer::with(durable().line("appendfsync always"));
    compare(
        "appendfsync always",
        &server,
        &server.url(),
        &loads,
        &filter,
    )
    .await;

    let server = RedisServer::with(unsynced().tls(ClientCertificate::Unasked));
    let (address, certificates) = server.tls();
    let url = format!("rediss://{address}?tls_ca={}", certificates.file("ca.pem"));
    compare("TLS", &server, &url, &loads, &filter).await;
    Ok(())
}
