//! Instances of one service on one backend. They share a folder, in which the test sets flags and
//! reads their journal; see `pages/guide/services/steps.rs`.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use examples::Call;
use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::postgres::PostgresServer;
use tests::server::{Folder, Port};
use tests::{Child, RedisServer, timing};

static POSTGRES: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&["fsync=off"]));

/// Returns the name of a new database that has the library's schema.
fn create_database() -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let name = format!("fleet_{}", COUNT.fetch_add(1, Relaxed));
    POSTGRES.create(&name);
    name
}

/// Returns the URL of a new database that also has the table `bookings`.
pub(crate) async fn create_ledger() -> String {
    let url = format!(
        "postgres://postgres@{}/{}",
        POSTGRES.address(),
        create_database()
    );
    tests_postgres::execute(&url, "CREATE TABLE bookings (id bigserial)").await;
    url
}

pub(crate) struct Fleet {
    /// `axum`, `actix` or `worker`.
    host: &'static str,
    pub(crate) recipe: &'static str,
    /// How long a second of the pages lasts.
    pub(crate) second: Duration,
    /// The Unix time at which the clock of a new instance shows zero.
    pub(crate) epoch: Duration,
    pub(crate) database_url: String,
    lock_url: String,
    /// Sits between the instances and their backend.
    pub(crate) proxy: Proxy,
    pub(crate) redis: RedisServer,
    folder: Folder,
}

impl Fleet {
    pub(crate) fn new(host: &'static str, second: Duration) -> Self {
        let redis = RedisServer::start_durable();
        let proxy = Proxy::before(&redis.address());
        let folder = Folder::new("fleet");
        File::create(folder.path().join("journal")).unwrap();
        fs::create_dir(folder.path().join("queue")).unwrap();
        Self {
            host,
            recipe: "none",
            second,
            epoch: UNIX_EPOCH.elapsed().unwrap(),
            database_url: String::new(),
            lock_url: redis.url_at(&proxy.address()),
            proxy,
            redis,
            folder,
        }
    }

    pub(crate) fn keep_locks_in_postgres(&mut self) {
        self.proxy = Proxy::before(&POSTGRES.address());
        self.lock_url = tests::postgres::url(&self.proxy.address(), &create_database());
        self.epoch = UNIX_EPOCH.elapsed().unwrap();
    }

    pub(crate) fn manager(&self) -> LockManager {
        LockManager::from_url(&self.lock_url).unwrap()
    }

    /// Returns when the new instance handles SIGTERM.
    pub(crate) async fn start(&self) -> Instance {
        let port = Port::claim();
        let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_page_services"));
        command
            .arg(format!("scaled_{}", self.host))
            .current_dir(self.folder.path())
            .env_remove("RUST_LOG")
            .env("RUST_BACKTRACE", "0")
            .env("ADDRESS", address.to_string())
            .env("DATABASE_URL", &self.database_url)
            .env("EPOCH_MS", self.epoch.as_millis().to_string())
            .env("LOCK_URL", &self.lock_url)
            .env("RECIPE", self.recipe)
            .env("SECOND_MS", self.second.as_millis().to_string())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let process = Child::start(command).unwrap();
        let instance = Instance { process, address };
        self.wait_for_event_of(&instance, "ready").await;
        if self.host != "worker" {
            let call = Call::post(address, "/boletos/0/pay", "").await.unwrap();
            assert_eq!(status(call).await, Some(200));
        }
        instance
    }

    /// Sends SIGTERM, and returns when the instance has seen it. It must have work left.
    pub(crate) async fn signal(&self, instance: &mut Instance) {
        instance.process.terminate();
        self.wait_for_event_of(instance, "signal").await;
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    pub(crate) fn set(&self, flag: &str) {
        File::create(self.path(flag)).unwrap();
    }

    pub(crate) fn clear(&self, flag: &str) {
        fs::remove_file(self.path(flag)).unwrap();
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap_or_default()
    }

    /// The journal's lines that start with these words: the process, and the rest of the line.
    pub(crate) fn events(&self, words: &str) -> Vec<(u32, String)> {
        let parse = |line: &str| {
            let (process, event) = line.strip_suffix('\n')?.split_once(' ')?;
            Some((
                process.parse().ok()?,
                event.strip_prefix(words)?.trim().to_owned(),
            ))
        };
        self.read("journal")
            .split_inclusive('\n')
            .filter_map(parse)
            .collect()
    }

    pub(crate) fn count(&self, words: &str) -> usize {
        self.events(words).len()
    }

    pub(crate) fn count_of(&self, instance: &Instance, words: &str) -> usize {
        let events = self.events(words);
        events
            .iter()
            .filter(|(process, _)| *process == instance.process.id())
            .count()
    }

    pub(crate) async fn wait_for(&self, count: usize, words: &str) {
        wait_until(words, || self.count(words) >= count).await;
    }

    pub(crate) async fn wait_for_event_of(&self, instance: &Instance, words: &str) {
        wait_until(words, || self.count_of(instance, words) > 0).await;
    }

    pub(crate) fn assert_no_transfer_was_cut_off(&self) {
        assert_eq!(self.count("start debit"), self.count("end credit"));
        assert_eq!(self.count("overlap"), 0);
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}\n{}", self.read("journal"), self.read("log"));
        }
    }
}

pub(crate) struct Instance {
    pub(crate) process: Child,
    pub(crate) address: SocketAddr,
}

impl Instance {
    pub(crate) async fn send(&self, body: &str) -> Call {
        Call::post(self.address, "/", body).await.unwrap()
    }

    pub(crate) async fn send_with_key(&self, key: usize, body: &str) -> Call {
        let header = format!("Idempotency-Key: {key}");
        Call::post_with(self.address, "/", &[&header], body)
            .await
            .unwrap()
    }

    pub(crate) async fn wait_for_clean_exit(&mut self) {
        wait_until("it exits", || !self.process.runs()).await;
        assert!(self.process.wait().success());
    }
}

/// `None` if the connection ends without a response.
pub(crate) async fn status(call: Call) -> Option<u16> {
    let response = timing::soon("it responds", call.response()).await;
    Some(response.ok()?.status)
}

/// Polls less often than `timing::until`, because most conditions read the whole journal.
pub(crate) async fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let polling = async {
        while !condition() {
            timing::pass(timing::tick()).await;
        }
    };
    timing::soon(what, polling).await;
}
