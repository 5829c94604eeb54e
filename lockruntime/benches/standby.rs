//! Compares a payment that waits for a standby of PostgreSQL with a hand-written table of keys that
//! is as safe, because its commits are synchronous. See `README.md`.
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
use tests::postgres::{DATABASE, PostgresServer, driver_url, url};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, mpsc};
use tokio_postgres::{Client, Config, NoTls, Statement};

const POOL_SIZE: usize = 16;
const TABLE: &str =
    "CREATE TABLE paid (key text PRIMARY KEY, result text); GRANT ALL ON paid TO PUBLIC";
const MARK: &str = "INSERT INTO paid (key) VALUES ($1) ON CONFLICT DO NOTHING";
const STORE: &str = "UPDATE paid SET result = $2 WHERE key = $1";

#[derive(Clone)]
enum Payer {
    Library(LockManager),
    /// A task borrows a connection for each statement.
    Table(Arc<Pool>),
}

struct Pool {
    idle: Mutex<mpsc::UnboundedReceiver<Connection>>,
    give_back: mpsc::UnboundedSender<Connection>,
}

struct Connection {
    client: Client,
    mark: Statement,
    store: Statement,
}

#[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse", manager = locks)]
async fn pay(locks: &LockManager, id: u64) -> Result<String, LockError> {
    lockruntime::start_effect();
    Ok(format!("boleto {id} is paid"))
}

impl Payer {
    async fn pay(self) {
        let id: u64 = rand::random();
        match self {
            Self::Library(locks) => drop(pay(&locks, id).await.expect("the servers work")),
            Self::Table(pool) => {
                let key = format!("app:prod:boleto:{id}");
                pool.write(&key, None).await;
                pool.write(&key, Some(&format!("boleto {id} is paid")))
                    .await;
            }
        }
    }
}

impl Pool {
    async fn connect(address: &str) -> Result<Self, Box<dyn Error>> {
        let config: Config = driver_url(address, DATABASE).parse()?;
        let (give_back, idle) = mpsc::unbounded_channel();
        for _ in 0..POOL_SIZE {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let (client, driver) = config.connect_raw(socket, NoTls).await?;
            tokio::spawn(driver);
            let mark = client.prepare(MARK).await?;
            let store = client.prepare(STORE).await?;
            give_back.send(Connection {
                client,
                mark,
                store,
            })?;
        }
        let idle = Mutex::new(idle);
        Ok(Self { idle, give_back })
    }

    /// Marks the key, or stores its result.
    async fn write(&self, key: &str, result: Option<&str>) {
        let own = self.idle.lock().await.recv().await;
        let own = own.expect("the pool has its sender");
        let rows = match result {
            None => own.client.execute(&own.mark, &[&key]).await,
            Some(result) => own.client.execute(&own.store, &[&key, &result]).await,
        };
        assert_eq!(rows.expect("the servers work"), 1);
        self.give_back.send(own).expect("the pool has its receiver");
    }
}

/// Starts a primary, and a standby that is 1 ms away. Both wait for their disk.
fn start_pair() -> Result<[PostgresServer; 2], Box<dyn Error>> {
    let primary = PostgresServer::start(&["fsync=on", "shared_buffers=256MB"]);
    let standby = primary.standby("ha", true, delay::before(primary.port())?);
    Ok([primary, standby])
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    let [asynchronous, _lagging] = start_pair()?;
    let [synchronous, _confirming] = start_pair()?;
    synchronous.sql(DATABASE).run(TABLE);
    synchronous.set("synchronous_standby_names", "ha");
    let connect =
        |server: &PostgresServer| LockManager::from_url(&url(&server.address(), DATABASE));
    let pool = Pool::connect(&synchronous.address()).await?;
    let payers = [
        Payer::Library(connect(&asynchronous)?),
        Payer::Library(connect(&synchronous)?),
        Payer::Table(Arc::new(pool)),
    ];

    println!("| tasks | the table, a second | an asynchronous standby | a synchronous one |");
    println!("| --- | --- | --- | --- |");
    for tasks in [1, 64] {
        let mut rounds = Vec::new();
        for round in 0..=ROUNDS {
            let mut rates = [0.0; 3];
            let mut turns: Vec<_> = payers.iter().zip(&mut rates).collect();
            turns.rotate_left(round % payers.len());
            for (payer, rate) in turns {
                let payer = payer.clone();
                *rate = measure(tasks, move || payer.clone().pay()).await;
            }
            rounds.push(rates);
        }
        // The first round is a warm-up.
        rounds.remove(0);
        let table = summarize(rounds.iter().map(|[.., table]| *table), 0);
        let lagging = summarize(rounds.iter().map(|[ours, _, table]| ours / table), 2);
        let confirming = summarize(rounds.iter().map(|[_, ours, table]| ours / table), 2);
        println!("| {tasks} | {table} | {lagging} | {confirming} |");
    }
    Ok(())
}
