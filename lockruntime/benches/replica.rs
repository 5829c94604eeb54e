//! Compares a payment that waits for a replica with hand-written code that is as safe: `SET NX` with
//! `WAIT 1`. See `README.md`.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the benchmark spawns tasks, reads the clock and prints like an application"
)]

#[path = "../../tests/postgres/payment/delay.rs"]
mod delay;
#[path = "work/rates.rs"]
mod rates;

use std::error::Error;
use std::sync::Arc;

use lockruntime::{LockError, LockManager, distributed_lock};
use rates::{ROUNDS, measure, summarize};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Pipeline, Value};
use tests::RedisServer;
use tests::server::{Settings, named_builder};
use tokio::sync::{Mutex, mpsc};

const POOL_SIZE: usize = 16;

#[derive(Clone)]
enum Payer {
    Library(LockManager),
    /// All tasks share one connection, on which each `WAIT` blocks the others.
    Multiplexed(MultiplexedConnection),
    /// A task borrows a connection for each request.
    Pooled(Arc<Pool>),
}

struct Pool {
    idle: Mutex<mpsc::UnboundedReceiver<MultiplexedConnection>>,
    give_back: mpsc::UnboundedSender<MultiplexedConnection>,
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "refuse", manager = locks, allow(expiring_mark))]
async fn pay(locks: &LockManager, id: u64) -> Result<String, LockError> {
    lockruntime::start_effect();
    Ok(format!("boleto {id} is paid"))
}

impl Payer {
    async fn pay(self) {
        let id: u64 = rand::random();
        if let Self::Library(locks) = &self {
            pay(locks, id).await.expect("the servers work");
            return;
        }
        let key = format!("idempotency:app:prod:boleto:{id}");
        let mut mark = redis::pipe();
        mark.cmd("SET").arg(&[&key, "started", "NX", "EX", "86400"]);
        mark.cmd("WAIT").arg(1).arg(2_000);
        assert_eq!(self.send(&mark).await, [Value::Okay, Value::Int(1)]);
        let mut store = redis::pipe();
        store.set_ex(&key, format!("boleto {id} is paid"), 86_400);
        assert_eq!(self.send(&store).await, [Value::Okay]);
    }

    async fn send(&self, commands: &Pipeline) -> Vec<Value> {
        let replies = match self {
            Self::Library(_) => unreachable!("the library sends its own commands"),
            Self::Multiplexed(connection) => commands.query_async(&mut connection.clone()).await,
            Self::Pooled(pool) => {
                let connection = pool.idle.lock().await.recv().await;
                let mut connection = connection.expect("the pool has its sender");
                let replies = commands.query_async(&mut connection).await;
                (pool.give_back.send(connection)).expect("the pool has its receiver");
                replies
            }
        };
        replies.expect("the servers work")
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    // Without automatic rewrites, whose forks would fall into single windows.
    let no_rewrites = ["CONFIG", "SET", "auto-aof-rewrite-percentage", "0"];
    let settings = Settings::default().append_only();
    let master = RedisServer::with(settings.line("repl-diskless-sync-delay 0"));
    let replica = RedisServer::start_replica_of(delay::before(master.port())?);
    master.await_replicas(1);
    let raw = master.raw();
    raw.run::<()>(&no_rewrites);
    replica.raw().run::<()>(&no_rewrites);

    let client = redis::Client::open(format!("redis://{}", master.address()))?;
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let connect = || client.get_multiplexed_async_connection_with_config(&config);
    let (give_back, idle) = mpsc::unbounded_channel();
    for _ in 0..POOL_SIZE {
        give_back.send(connect().await?)?;
    }
    let idle = Mutex::new(idle);
    let payers = [
        Payer::Library(named_builder(&master.url()).build()?),
        Payer::Multiplexed(connect().await?),
        Payer::Pooled(Arc::new(Pool { idle, give_back })),
    ];

    println!("| tasks | payments a second | relative to one connection | relative to a pool |");
    println!("| --- | --- | --- | --- |");
    for tasks in [1, 64] {
        let mut rounds = Vec::new();
        for round in 0..=ROUNDS {
            let mut rates = [0.0; 3];
            let mut turns: Vec<_> = payers.iter().zip(&mut rates).collect();
            turns.rotate_left(round % payers.len());
            for (payer, rate) in turns {
                raw.flush_unnoticed();
                let payer = payer.clone();
                *rate = measure(tasks, move || payer.clone().pay()).await;
            }
            rounds.push(rates);
        }
        // The first round is a warm-up.
        rounds.remove(0);
        let rate = summarize(rounds.iter().map(|[ours, ..]| *ours), 0);
        let of_one = summarize(rounds.iter().map(|[ours, one, _]| ours / one), 2);
        let of_pool = summarize(rounds.iter().map(|[ours, _, pool]| ours / pool), 2);
        println!("| {tasks} | {rate} | {of_one} | {of_pool} |");
    }
    Ok(())
}
