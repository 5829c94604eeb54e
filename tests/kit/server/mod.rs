//! Real `redis-server` processes, each with its own port and folder.

mod clock;
mod disk;
mod folder;
mod monitor;
mod passwords;
mod port;
mod raw;
mod rights;
mod settings;
mod tls;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockruntime::{LockManager, LockManagerBuilder};

use clock::Clock;
pub use clock::Jump;
pub use folder::Folder;
pub use monitor::{Mark, Monitor, Seen, follow};
pub use passwords::Passwords;
pub use port::Port;
pub(crate) use port::stop_listening;
pub use raw::Raw;
pub use rights::documented_rights;
use settings::Role;
pub use settings::{ClientCertificate, Settings};
pub use tls::Certificates;

use crate::socket::Closing;
use crate::wire::{APP, ENVIRONMENT};
use crate::{Child, logs, timing};

/// A server for one test. Dropping it kills the server and removes its folder. If the test fails, its log is printed.
#[derive(Debug)]
pub struct RedisServer {
    port: Port,
    folder: Folder,
    clock: Option<Clock>,
    tls: Option<(Port, Arc<Certificates>)>,
    process: Option<Child>,
    settings: Settings,
}

impl RedisServer {
    /// A server with default settings: without persistence, password and ACL.
    #[must_use]
    pub fn start() -> Self {
        Self::with(Settings::default())
    }

    /// Starts a server with an append-only file and `appendfsync always`, which calls that refuse need.
    /// On Linux, its `fsync` returns at once, so don't use it to measure that setting.
    #[must_use]
    pub fn start_durable() -> Self {
        Self::with(Settings::default().durable())
    }

    /// Starts a durable replica of the server at this port, and waits until it is in sync and has
    /// written its file. That server needs `repl-diskless-sync-delay 0`, or this takes 5 s.
    #[must_use]
    pub fn start_replica_of(port: u16) -> Self {
        let settings = Settings::default().append_only();
        let replica = Self::with(settings.line(&format!("replicaof 127.0.0.1 {port}")));
        let raw = replica.raw();
        timing::block_until("the replica is in sync", timing::timeout(), || {
            let text: String = raw.attempt(&["INFO"]).unwrap_or_default();
            let fields = [
                "master_link_status:up",
                "aof_rewrite_in_progress:0",
                "aof_rewrite_scheduled:0",
            ];
            fields.iter().all(|field| text.contains(field))
        });
        replica
    }

    /// Starts a durable master and its replica, which has confirmed a write.
    #[must_use]
    pub fn start_replicated() -> (Self, Self) {
        let settings = Settings::default().append_only();
        let master = Self::with(settings.line("repl-diskless-sync-delay 0"));
        let replica = Self::start_replica_of(master.port());
        master.await_replicas(1);
        (master, replica)
    }

    /// Waits until so many replicas confirm a new write. A master only lists a replica as online
    /// some time after that replica has loaded its data.
    pub fn await_replicas(&self, count: u32) {
        let raw = self.raw();
        timing::block_until("the replicas confirm", timing::timeout(), || {
            raw.run::<()>(&["PUBLISH", "probe", "1"]);
            let confirmed = raw.run::<u32>(&["WAIT", &count.to_string(), "100"]);
            // A cluster doesn't replicate that message, so a new master's log can still be empty.
            let text: String = raw.run(&["INFO", "replication"]);
            confirmed >= count && !text.contains(",offset=0,")
        });
    }

    /// A server with these settings.
    ///
    /// # Panics
    /// If `redis-server` isn't installed.
    #[must_use]
    pub fn with(settings: Settings) -> Self {
        let folder = Folder::new("redis");
        let clock = settings.own_clock.then(|| Clock::new(folder.path()));
        let claim = match settings.role {
            Role::Cluster => Port::claim_with_bus,
            Role::Data | Role::Sentinel => Port::claim,
        };
        let tls = settings.tls.map(|_| {
            let shared = settings.certificates.clone();
            let own = || Arc::new(Certificates::new(folder.path()));
            (claim(), shared.unwrap_or_else(own))
        });
        let given = settings.address.map(|it| Port::claimed(it.port()));
        let mut server = Self {
            port: given.unwrap_or_else(claim),
            folder,
            clock,
            tls,
            process: None,
            settings,
        };
        server.run();
        if server.settings.starts_declared() {
            server.raw().declare();
        }
        server
    }

    /// Sets the server's wall clock ahead of the machine's.
    ///
    /// # Panics
    /// If the server doesn't have its own clock, see [`Settings::own_clock`].
    pub fn set_clock_ahead(&self, ahead: Duration) {
        self.clock
            .as_ref()
            .expect("the server was started with Settings::own_clock")
            .set_ahead(ahead);
    }

    /// Sets the server's wall clock back by `length`, inside a request. That is the first request with the second word, once the server has
    /// received the first word. The clock jumps when the server reads it for the `reading`th time in that request, counted from 1.
    ///
    /// # Panics
    /// If the server doesn't have its own clock, see [`Settings::own_clock`].
    #[must_use]
    pub fn set_clock_back_in(&self, words: [&str; 2], reading: u64, length: Duration) -> Jump {
        self.clock
            .as_ref()
            .expect("the server was started with Settings::own_clock")
            .plan_jump(words, reading, length)
    }

    /// Makes the server slow: it sleeps for `pause` whenever it reads its wall clock, which Redis 7.0 does for each command in a script.
    ///
    /// # Panics
    /// If the server doesn't have its own clock, see [`Settings::own_clock`].
    pub fn slow_down(&self, pause: Duration) {
        self.clock
            .as_ref()
            .expect("the server was started with Settings::own_clock")
            .set_pause(pause);
    }

    /// `127.0.0.1:port`, or the address of [`Settings::at`].
    #[must_use]
    pub fn address(&self) -> String {
        match self.settings.address {
            Some(address) => address.to_string(),
            None => format!("127.0.0.1:{}", self.port.number()),
        }
    }

    /// Its port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// Its port for other servers: the TLS port, if they share certificates.
    #[must_use]
    pub fn port_among(&self) -> u16 {
        match &self.tls {
            Some((port, _)) if self.settings.certificates.is_some() => port.number(),
            _ => self.port(),
        }
    }

    /// Whether its process exists, even if it is stopped.
    pub fn runs(&mut self) -> bool {
        self.process.as_mut().is_some_and(Child::runs)
    }

    /// `127.0.0.1:port` for TLS, and the files of the certificates.
    ///
    /// # Panics
    /// If the server has no TLS, see [`Settings::tls`].
    #[must_use]
    pub fn tls(&self) -> (String, &Certificates) {
        let (port, certificates) = self
            .tls
            .as_ref()
            .expect("the server was started with Settings::tls");
        (format!("127.0.0.1:{}", port.number()), certificates)
    }

    /// The path of its socket.
    #[must_use]
    pub fn socket(&self) -> String {
        self.folder.path().join("socket").display().to_string()
    }

    /// The URL for lock managers.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_at(&self.address())
    }

    /// The same URL with another address, such as a proxy's.
    #[must_use]
    pub fn url_at(&self, address: &str) -> String {
        lock_url(&self.settings.credentials(), address)
    }

    /// A builder of lock managers with the tests' timings, whose calls wait for a slow server.
    pub fn manager_builder(&self) -> LockManagerBuilder {
        manager_builder(&self.url()).wait(timing::long_wait())
    }

    /// A lock manager with the tests' timings, whose calls wait for a slow server.
    #[must_use]
    pub fn manager(&self) -> LockManager {
        self.manager_builder()
            .build()
            .expect("the kit's URL is valid")
    }

    /// A lock manager that reaches this server through a proxy.
    #[must_use]
    pub fn manager_at(&self, address: &str) -> LockManager {
        manager_builder(&self.url_at(address))
            .wait(timing::long_wait())
            .build()
            .expect("the kit's URL is valid")
    }

    /// A connection for direct commands.
    #[must_use]
    pub fn raw(&self) -> Raw {
        Raw::connect(&format!(
            "redis://{}{}",
            self.settings.credentials(),
            self.address()
        ))
    }

    /// Records every command that the server executes.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        Monitor::start(&self.address(), self.settings.secret(), self.raw())
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process().kill();
        self.process = None;
    }

    /// Kills the server, and removes the writes that no `fsync` has covered.
    ///
    /// # Panics
    /// If the server doesn't have its own disk, see [`Settings::own_disk`].
    pub fn cut_power(&mut self) {
        assert!(self.settings.own_disk, "start it with Settings::own_disk");
        self.kill();
        disk::lose_unsynced_writes(self.folder.path());
    }

    /// `kill -STOP`: connections stay open, but there are no replies.
    pub fn pause(&mut self) {
        self.process().stop();
    }

    /// `kill -CONT`.
    pub fn resume(&mut self) {
        self.process().resume();
    }

    /// Starts a killed server on the same port, with its data on disk. Without an append-only file it has none.
    pub fn restart(&mut self) {
        assert!(
            self.process.is_none(),
            "kill the server before restarting it"
        );
        self.run();
    }

    /// The same with its configuration file as it is, which `CONFIG REWRITE` may have changed.
    pub fn restart_from_its_file(&mut self) {
        assert!(
            self.process.is_none(),
            "kill the server before restarting it"
        );
        self.start_process();
        self.wait_for_reply();
    }

    /// Starts a killed server on the same port, and returns while it still loads its data and refuses commands.
    ///
    /// # Panics
    /// If it has already loaded everything, see `key-load-delay`.
    pub fn restart_loading(&mut self) {
        assert!(
            self.process.is_none(),
            "kill the server before restarting it"
        );
        self.spawn();
        timing::block_until("it loads its data", timing::timeout(), || {
            let reply = ping(&self.address());
            assert!(reply != *b"+PONG", "it has loaded its data already");
            reply == *b"-LOAD"
        });
    }

    /// Deletes the data of a killed server. A sentinel keeps its settings.
    pub fn forget(&mut self) {
        assert!(
            self.process.is_none(),
            "kill the server before removing its data"
        );
        let configuration = self.folder.path().join("redis.conf");
        std::fs::remove_file(configuration).expect("the server's own folder is writable");
        let data = self.folder.path().join("appendonlydir");
        if data.exists() {
            std::fs::remove_dir_all(&data).expect("the server's own folder is writable");
        }
        // Redis 6.2 has one file instead
        let data = self.folder.path().join("appendonly.aof");
        if data.exists() {
            std::fs::remove_file(&data).expect("the server's own folder is writable");
        }
    }

    fn process(&mut self) -> &mut Child {
        self.process
            .as_mut()
            .expect("the server was killed; restart it first")
    }

    fn run(&mut self) {
        self.spawn();
        self.wait_for_reply();
    }

    fn spawn(&mut self) {
        let configuration = self.folder.path().join("redis.conf");
        let mut lines = String::new();
        if let Some((port, certificates)) = &self.tls {
            let requires_certificate = self.settings.tls == Some(ClientCertificate::Required);
            lines += &certificates.lines(port.number(), requires_certificate);
        }
        // last, so that a test's own lines count
        lines += &self.settings.lines(self.port.number(), self.folder.path());
        let is_sentinel = self.settings.role == Role::Sentinel;
        // sentinels add their state to their configuration file
        if !(is_sentinel && configuration.exists()) {
            std::fs::write(&configuration, lines).expect("the server's own folder is writable");
        }
        self.start_process();
    }

    fn start_process(&mut self) {
        let is_sentinel = self.settings.role == Role::Sentinel;
        let mut command = Command::new("redis-server");
        command
            .arg(self.folder.path().join("redis.conf"))
            .args(is_sentinel.then_some("--sentinel"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if let Some(clock) = &self.clock {
            clock.give_to(&mut command);
        }
        if self.settings.own_disk {
            command.env("LD_PRELOAD", disk::build_library(self.folder.path()));
        } else if self.settings.skips_fsync {
            let mut libraries = disk::write_skipping_library(self.folder.path()).into_os_string();
            let of_clock = command.get_envs().find(|(name, _)| *name == "LD_PRELOAD");
            if let Some((_, Some(library))) = of_clock {
                libraries.push(":");
                libraries.push(library);
            }
            command.env("LD_PRELOAD", libraries);
        }
        let process = Child::start(command).unwrap_or_else(|error| panic!("{}", missing(&error)));
        self.process = Some(process);
    }

    fn wait_for_reply(&mut self) {
        let start = Instant::now();
        while !replies(&self.address()) {
            assert!(
                self.process().runs(),
                "redis-server ended at once:\n{}",
                self.log()
            );
            assert!(
                start.elapsed() < timing::timeout(),
                "redis-server doesn't reply:\n{}",
                self.log()
            );
            timing::block(Duration::from_millis(2));
        }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

impl Drop for RedisServer {
    #[expect(clippy::print_stderr, reason = "what a failing test shows")]
    fn drop(&mut self) {
        self.process = None;
        if std::thread::panicking() {
            eprintln!(
                "log of the redis-server on {}:\n{}",
                self.address(),
                self.log()
            );
        }
    }
}

/// The URL of a lock manager over `redis://`; `credentials` ends with `@` or is empty.
#[must_use]
pub fn lock_url(credentials: &str, address: &str) -> String {
    format!("redis://{credentials}{address}?app={APP}&env={ENVIRONMENT}")
}

/// The URL with `app=app` and `env=prod`, unless it has those names already.
#[must_use]
pub fn named(url: &str) -> String {
    let mut url = url.to_owned();
    for (name, value) in [("app=", "app"), ("env=", "prod")] {
        if !url.contains(name) {
            let separator = if url.contains('?') { '&' } else { '?' };
            url = format!("{url}{separator}{name}{value}");
        }
    }
    url
}

/// The URL without `app` and `env`, for a builder that sets other names.
#[must_use]
pub fn unnamed(url: &str) -> String {
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    let is_other = |it: &&str| !it.starts_with("app=") && !it.starts_with("env=");
    let others: Vec<&str> = query.split('&').filter(is_other).collect();
    let url = format!("{place}?{}", others.join("&"));
    url.trim_end_matches('?').to_owned()
}

/// A builder with the names of [`named`]. It leaves the URL as it is, which may be malformed.
pub fn named_builder(url: &str) -> LockManagerBuilder {
    let unless_given = |name, value| if url.contains(name) { "" } else { value };
    LockManager::builder()
        .url(url)
        .app(unless_given("app=", "app"))
        .environment(unless_given("env=", "prod"))
}

/// A builder of lock managers with the tests' timings. Most servers of the tests have no
/// append-only file, so it doesn't check for one.
pub fn manager_builder(url: &str) -> LockManagerBuilder {
    logs::listen();
    named_builder(url)
        .durability(lockruntime::Durability::Off)
        .lease(timing::lease())
        .heartbeat(timing::heartbeat())
        .presence_timeout(timing::presence())
        .claim_timeout(timing::presence())
}

fn missing(error: &std::io::Error) -> String {
    format!(
        "the tests need the program redis-server (6.2 or later), which could not be started: {error}. \
         See tests/README.md, or install it yourself: \
         apt-get install redis-server (Debian, Ubuntu), dnf install redis (Fedora), apk add redis (Alpine), \
         brew install redis (macOS)"
    )
}

/// Whether a server replies to `PING`. An error about the password counts as a reply, but an error about loading its data doesn't.
fn replies(address: &str) -> bool {
    matches!(&ping(address), b"+PONG" | b"-NOAU")
}

/// The first bytes of a server's reply to `PING`; zeros if there is none.
fn ping(address: &str) -> [u8; 5] {
    let ping = || -> std::io::Result<[u8; 5]> {
        let Closing(stream) = &mut Closing(TcpStream::connect(address)?);
        stream.set_read_timeout(Some(timing::moment()))?;
        stream.write_all(b"PING\r\n")?;
        let mut reply = [0; 5];
        stream.read_exact(&mut reply)?;
        Ok(reply)
    };
    ping().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_starts_with_nothing_and_takes_commands() {
        let server = RedisServer::start();
        let raw = server.raw();
        assert_eq!(raw.keys("*"), Vec::<String>::new());
        raw.run::<()>(&["SET", "a", "1"]);
        assert_eq!(raw.run::<String>(&["GET", "a"]), "1");
        assert_eq!(raw.calls("get"), 1);
        assert_eq!(raw.calls("getdel"), 0);
    }

    #[test]
    fn a_restart_keeps_the_port_and_only_what_is_on_disk() {
        for (settings, kept) in [
            (Settings::default(), None),
            (Settings::default().append_only(), Some("1".to_owned())),
        ] {
            let mut server = RedisServer::with(settings);
            let address = server.address();
            server.raw().run::<()>(&["SET", "a", "1"]);
            server.kill();
            assert!(!replies(&address));
            server.restart();
            assert_eq!(server.address(), address);
            assert_eq!(server.raw().run::<Option<String>>(&["GET", "a"]), kept);
        }
    }

    #[test]
    fn a_paused_server_replies_when_resumed() {
        let mut server = RedisServer::start();
        server.pause();
        assert!(!replies(&server.address()));
        server.resume();
        assert_eq!(server.raw().run::<String>(&["PING"]), "PONG");
    }

    #[test]
    fn passwords_and_rights() {
        let settings = Settings::default()
            .password("secret")
            .line("user reader on >word ~* +get");
        let server = RedisServer::with(settings);
        server.raw().run::<()>(&["SET", "a", "1"]);
        let reader = Raw::connect(&format!("redis://reader:word@{}", server.address()));
        assert_eq!(reader.run::<String>(&["GET", "a"]), "1");
        let refused = reader.attempt::<()>(&["SET", "a", "2"]).unwrap_err();
        assert_eq!(refused.code(), Some("NOPERM"));
    }

    #[test]
    fn its_process_and_folder_are_gone_after_a_panic() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let test = std::thread::spawn(move || {
            let server = RedisServer::start();
            sender
                .send((server.address(), server.folder.path().to_owned()))
                .unwrap();
            panic!("this panic belongs to the test");
        });
        assert!(test.join().is_err());
        let (address, folder) = receiver.recv().unwrap();
        assert!(!replies(&address));
        assert!(!folder.exists());
    }

    #[test]
    fn a_missing_program_is_named_with_the_fix() {
        let error = std::io::Error::from(std::io::ErrorKind::NotFound);
        assert!(missing(&error).contains("apt-get install redis-server"));
    }
}
