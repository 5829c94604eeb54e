//! One instance of the service, with a route for each way to protect the same work.
//!
//! A handler that meets an error panics, which closes its connection and so fails the benchmark.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use lockruntime::web::{RunToEnd, shutdown_signal};
use lockruntime::{LockError, LockManager, distributed_lock};
use redis::Script;
use redis::aio::MultiplexedConnection;
use tokio::net::{TcpListener, TcpStream};
use tokio_postgres::config::Config;
use tokio_postgres::{Client, NoTls, Statement};

use crate::Failure;
use crate::clients::MOST_CLIENTS;
use crate::table::{Attempt, Table};

/// A multiple of the clients, so that clients with their own keys never share a row.
pub(crate) const ACCOUNTS: i64 = 3_000 * MOST_CLIENTS;
pub(crate) const RECEIPT: &str = "paid";

const RELEASE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then
    redis.call('DEL', KEYS[1]) end";
const STORE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then
    redis.call('SET', KEYS[1], ARGV[2], 'EX', 86400) end";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    Unlocked,
    Polls1Ms,
    Polls50Ms,
    ForUpdate,
    Table,
    Attribute,
    OnceByHand,
    OnceInTable,
    Once,
    OnceIndirect,
}

impl Variant {
    pub(crate) fn stores_results(self) -> bool {
        matches!(
            self,
            Self::OnceByHand | Self::OnceInTable | Self::Once | Self::OnceIndirect
        )
    }
}

struct Instance {
    /// Has a connection for each of this instance's clients, so no request waits for one.
    pool: Mutex<Vec<Connection>>,
    redis: MultiplexedConnection,
    release: Script,
    store: Script,
}

impl Instance {
    fn take_connection(&self) -> Connection {
        let mut pool = self.pool.lock().expect("no handler has panicked");
        pool.pop().expect("a connection is free")
    }

    fn return_connection(&self, db: Connection) {
        self.pool.lock().expect("no handler has panicked").push(db);
    }
}

struct Connection {
    client: Client,
    read: Statement,
    read_for_update: Statement,
    write: Statement,
    locks: Table,
}

impl Connection {
    /// Reads a balance and writes it back, so two overlapping calls lose an update.
    async fn deposit(&self, read: &Statement, id: i64) -> String {
        let account = id % ACCOUNTS;
        let row = self.client.query_one(read, &[&account]).await;
        let balance = row.expect("the read succeeds").get::<_, i64>(0) + 1;
        let written = self
            .client
            .execute(&self.write, &[&account, &balance])
            .await;
        written.expect("the write succeeds");
        RECEIPT.to_owned()
    }
}

type App = State<Arc<Instance>>;

#[tokio::main]
pub(crate) async fn run() -> Result<(), Failure> {
    let config: Config = std::env::var("DATABASE_URL")?.parse()?;
    let mut pool = Vec::new();
    for _ in 0..MOST_CLIENTS / 2 {
        pool.push(connect(&config).await?);
    }
    let redis = redis::Client::open(std::env::var("REDIS_URL")?)?;
    let instance = Instance {
        pool: Mutex::new(pool),
        redis: redis.get_multiplexed_async_connection().await?,
        release: Script::new(RELEASE),
        store: Script::new(STORE),
    };

    let locks = LockManager::from_env()?;
    let path = |variant: Variant| format!("/{variant:?}/{{id}}");
    let indirect = LockManager::builder().from_env().direct(false).build()?;
    let indirect = post(pay_once).layer(RunToEnd::new(indirect));
    let app = Router::new()
        .route(&path(Variant::Attribute), post(pay_locked))
        .route(&path(Variant::Once), post(pay_once))
        // The routes below don't pay for this layer.
        .layer(RunToEnd::new(locks.clone()))
        .route(&path(Variant::OnceIndirect), indirect)
        .route(&path(Variant::Unlocked), post(pay_unlocked))
        .route(&path(Variant::Polls1Ms), post(pay_polling::<1>))
        .route(&path(Variant::Polls50Ms), post(pay_polling::<50>))
        .route(&path(Variant::OnceByHand), post(pay_once_by_hand))
        .route(&path(Variant::ForUpdate), post(pay_for_update))
        .route(&path(Variant::Table), post(pay_with_table::<false>))
        .route(&path(Variant::OnceInTable), post(pay_with_table::<true>))
        .with_state(Arc::new(instance));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20);
    Ok(locks.serve(shutdown_signal(), budget, server).await?)
}

async fn connect(config: &Config) -> Result<Connection, Failure> {
    let port = *config.get_ports().first().ok_or("the URL has no port")?;
    let socket = TcpStream::connect(("127.0.0.1", port)).await?;
    socket.set_nodelay(true)?;
    let (client, connection) = config.connect_raw(socket, NoTls).await?;
    tokio::spawn(connection);
    let read = "SELECT balance FROM accounts WHERE id = $1";
    let write = "UPDATE accounts SET balance = $2 WHERE id = $1";
    Ok(Connection {
        read: client.prepare(read).await?,
        read_for_update: client.prepare(&format!("{read} FOR UPDATE")).await?,
        write: client.prepare(write).await?,
        locks: Table::prepare(&client).await?,
        client,
    })
}

async fn deposit(app: &Instance, id: i64) -> String {
    let db = app.take_connection();
    let receipt = db.deposit(&db.read, id).await;
    app.return_connection(db);
    receipt
}

async fn pay_unlocked(app: App, Path(id): Path<i64>) -> String {
    deposit(&app, id).await
}

#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
async fn pay_locked(app: App, Path(id): Path<i64>) -> Result<String, LockError> {
    Ok(deposit(&app, id).await)
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "refuse",
    ignore(app),
    allow(expiring_mark)
)]
async fn pay_once(app: App, Path(id): Path<i64>) -> Result<String, LockError> {
    lockruntime::start_effect();
    Ok(deposit(&app, id).await)
}

async fn pay_polling<const MILLIS: u64>(app: App, Path(id): Path<i64>) -> String {
    let mut redis = app.redis.clone();
    let key = format!("lock:boleto:{id}");
    let owner: u64 = rand::random();
    let mut set = redis::cmd("SET");
    set.arg(&key).arg(owner).arg(&["NX", "PX", "30000"]);
    while !set
        .query_async::<bool>(&mut redis)
        .await
        .expect("Redis replies")
    {
        tokio::time::sleep(Duration::from_millis(MILLIS)).await;
    }
    let receipt = deposit(&app, id).await;
    let mut release = app.release.key(&key);
    let released = release.arg(owner).invoke_async::<()>(&mut redis).await;
    released.expect("Redis replies");
    receipt
}

async fn pay_once_by_hand(app: App, Path(id): Path<i64>) -> String {
    let mut redis = app.redis.clone();
    let key = format!("result:boleto:{id}");
    let owner = format!("running:{}", rand::random::<u64>());
    let mut set = redis::cmd("SET");
    set.arg(&key).arg(&owner).arg(&["NX", "GET", "PX", "30000"]);
    loop {
        let found: Option<String> = set.query_async(&mut redis).await.expect("Redis replies");
        match found {
            None => break,
            Some(receipt) if !receipt.starts_with("running:") => return receipt,
            Some(_) => tokio::time::sleep(Duration::from_millis(1)).await,
        }
    }
    let receipt = deposit(&app, id).await;
    let mut store = app.store.key(&key);
    let stored = store
        .arg(owner)
        .arg(&receipt)
        .invoke_async::<()>(&mut redis);
    stored.await.expect("Redis replies");
    receipt
}

async fn pay_for_update(app: App, Path(id): Path<i64>) -> String {
    let db = app.take_connection();
    let begun = db.client.batch_execute("BEGIN").await;
    begun.expect("the transaction begins");
    let receipt = db.deposit(&db.read_for_update, id).await;
    let committed = db.client.batch_execute("COMMIT").await;
    committed.expect("the transaction commits");
    app.return_connection(db);
    receipt
}

async fn pay_with_table<const STORES_RESULT: bool>(app: App, Path(id): Path<i64>) -> String {
    let db = app.take_connection();
    let key = format!("boleto:{id}");
    let owner: i64 = rand::random();
    loop {
        match db.locks.try_acquire(&db.client, &key, owner).await {
            Attempt::Acquired => break,
            Attempt::Busy => tokio::time::sleep(Duration::from_millis(1)).await,
            Attempt::Stored(receipt) => {
                app.return_connection(db);
                return receipt;
            }
        }
    }
    let receipt = db.deposit(&db.read, id).await;
    if STORES_RESULT {
        db.locks.store(&db.client, &key, owner, &receipt).await;
    } else {
        db.locks.release(&db.client, &key, owner).await;
    }
    app.return_connection(db);
    receipt
}
