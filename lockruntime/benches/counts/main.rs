//! What an uncontended locked call costs, in numbers that don't depend on a machine's speed: allocations, and with valgrind also instructions.
//! `cargo bench` runs it by itself; the benchmark `lock` runs it for its table.
#![expect(
    clippy::disallowed_methods,
    reason = "the benchmark sleeps and spawns tasks like an application"
)]

mod allocator;
mod figures;
mod instructions;

#[path = "../lock/floor.rs"]
mod floor;
#[path = "../lock/options.rs"]
mod options;
#[path = "../lock/payer.rs"]
mod payer;

use std::process::ExitCode;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tests::RedisServer;

use allocator::Count;
use floor::Floor;
use payer::{Keys, Payer};

const CALLS: u32 = 2_000;
/// What is counted.
const SIDES: [&str; 5] = ["raw commands", "guard", "attribute", SOCKET, "in memory"];
/// The attribute, with the same key for all tasks.
const CONTENDED: &str = "16 waiters";
/// The attribute, with a key for each task.
const LOADED: &str = "64 tasks";
/// The attribute over a Unix socket.
const SOCKET: &str = "Unix socket";
/// Calls with `once`, and their baseline.
const PAYMENTS: [&str; 4] = ["new key by hand", "new key", "replay by hand", "replay"];

#[distributed_lock(key = "boleto:<id>", lease = "30s", manager = manager)]
async fn pay(manager: &LockManager, id: usize) -> Result<(), LockError> {
    Ok(())
}

/// Makes the calls of one side.
#[derive(Clone)]
enum Caller {
    Raw(Floor),
    Guard(LockManager),
    Attribute(LockManager),
    Payment(Payer, Keys),
}

impl Caller {
    async fn new(side: &str, address: &str) -> Self {
        let manager = || {
            let scheme = if side == SOCKET {
                "redis+unix"
            } else {
                "redis"
            };
            let url = format!("{scheme}://{address}?app=app&env=prod");
            LockManager::from_url(&url).expect("the test server's address is valid")
        };
        match side {
            "raw commands" => Self::Raw(Floor::connect(address).await),
            "guard" => Self::Guard(manager()),
            "attribute" | CONTENDED | LOADED | SOCKET => Self::Attribute(manager()),
            "new key by hand" => Self::Payment(Payer::by_hand(address).await, Keys::New),
            "new key" => Self::Payment(Payer::once(address), Keys::New),
            "replay by hand" => Self::Payment(Payer::by_hand(address).await, Keys::Replayed),
            "replay" => Self::Payment(Payer::once(address), Keys::Replayed),
            _ => Self::Attribute(LockManager::memory()),
        }
    }

    async fn call(&self, id: usize) {
        match self {
            Self::Raw(floor) => floor.pair(&format!("boleto:{id}")).await,
            Self::Guard(manager) => {
                let key = format!("boleto:{id}");
                let guard = manager
                    .lock(lockruntime::raw(&key))
                    .acquire()
                    .await
                    .expect("it is free");
                guard.release().await.expect("the lock is held");
            }
            Self::Attribute(manager) => pay(manager, id).await.expect("it is free"),
            Self::Payment(payer, keys) => {
                payer.pay(*keys, id).await;
            }
        }
    }
}

/// With one thread, because the threads of a larger runtime also spend instructions on looking for work.
fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().expect("a runtime can be made")
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [verb, call @ ..] = &arguments[..]
        && verb == "calls"
    {
        instructions::make_calls(call);
        return ExitCode::SUCCESS;
    }
    let names = options::read_names(&arguments);
    if !names.is_empty() && !names.iter().any(|name| "counts".contains(name)) {
        eprintln!("counts: skipped, because the arguments select other sections");
        return ExitCode::SUCCESS;
    }
    let mut numbers = Vec::new();
    let server = RedisServer::start();
    let address = |side| match side {
        SOCKET => server.socket(),
        _ => server.address(),
    };
    for side in SIDES {
        let (times, bytes) = runtime().block_on(allocations(side, &address(side)));
        numbers.push((format!("allocations, {side}"), Some(times)));
        numbers.push((format!("bytes, {side}"), Some(bytes)));
    }
    for side in SIDES {
        for tasks in [1, 64] {
            let count = instructions::of_client(side, tasks, &address(side));
            numbers.push((format!("instructions, {side}, {tasks}"), count));
        }
    }
    for (side, tasks) in [
        ("raw commands", 1),
        ("attribute", 1),
        (LOADED, 64),
        (CONTENDED, 16),
    ] {
        let count = instructions::of_server(side, tasks);
        numbers.push((format!("instructions of the server, {side}"), count));
    }
    for side in PAYMENTS {
        let count = instructions::of_client(side, 1, &address(side));
        numbers.push((format!("instructions, {side}, 1"), count));
        let count = instructions::of_server(side, 1);
        numbers.push((format!("instructions of the server, {side}"), count));
    }
    let misses = list_misses(&numbers);
    show(numbers);
    for miss in &misses {
        eprintln!("beyond its gate: {miss}");
    }
    if !misses.is_empty() && arguments.iter().any(|argument| argument == "--gate") {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Describes each figure that is beyond its gate, or that has a gate and wasn't measured.
fn list_misses(numbers: &[(String, Option<f64>)]) -> Vec<String> {
    let mut misses = Vec::new();
    for (_, name, limits) in figures::list() {
        let Some((_, gate)) = limits else { continue };
        let entry = numbers.iter().find(|(counted, _)| counted == name);
        match entry.and_then(|(_, number)| *number) {
            Some(number) if number <= gate => {}
            Some(number) => misses.push(format!("{name}: {number:.1} is above {gate}")),
            None => misses.push(format!("{name}: not measured; needs valgrind")),
        }
    }
    misses
}

/// Allocations and bytes of one call, all threads together.
async fn allocations(side: &str, address: &str) -> (f64, f64) {
    let caller = Caller::new(side, address).await;
    for _ in 0..CALLS {
        caller.call(42).await;
    }
    // lets the background work of the last calls finish
    tokio::time::sleep(Duration::from_millis(100)).await;
    let before = Count::now();
    for _ in 0..CALLS {
        caller.call(42).await;
    }
    let (times, bytes) = before.since();
    (times / f64::from(CALLS), bytes / f64::from(CALLS))
}

#[expect(clippy::print_stdout, reason = "what the program is for")]
fn show(numbers: Vec<(String, Option<f64>)>) {
    let counted = numbers
        .into_iter()
        .filter_map(|(name, number)| number.map(|number| (name, number)));
    if std::env::args().any(|argument| argument == "--json") {
        let numbers: serde_json::Map<_, _> = counted
            .map(|(name, number)| (name, number.into()))
            .collect();
        let answer = serde_json::json!({ "numbers": numbers, "entries": [], "held": false });
        return println!("{answer}");
    }
    for (name, number) in counted {
        println!("{name:<44} {number:>10.1}");
    }
}
