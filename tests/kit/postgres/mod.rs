//! PostgreSQL as the locks' storage: servers with the schema, replicas, and PgBouncer.

#[path = "../../../examples/web/servers.rs"]
#[expect(dead_code, unreachable_pub, reason = "the examples use the rest")]
mod servers;
mod sql;

use std::path::Path;

use lockruntime::schema::MIGRATIONS;
use rustix::process::{Pid, Signal, kill_process};

use crate::server::Port;
use servers::Server;
pub use sql::Sql;

/// The role of the service. It has the documented rights, and owns nothing.
pub const ROLE: &str = "app";
/// The database that has the schema.
pub const DATABASE: &str = "locks";

/// A crash of the server's processes loses the same with `fsync=off`, and tests don't depend on the disk then.
const SETTINGS: [&str; 5] = [
    "fsync=off",
    "shared_buffers=32MB",
    "max_connections=400",
    "wal_retrieve_retry_interval=100ms",
    "wal_keep_size=64MB",
];

/// A PostgreSQL on a port of its own. It stops when it is dropped, or when this process ends.
#[derive(Debug)]
pub struct PostgresServer {
    server: Server,
}

/// A PgBouncer in transaction mode.
#[derive(Debug)]
pub struct Pooler {
    server: Server,
}

impl PostgresServer {
    /// Starts a server with [`ROLE`] and [`DATABASE`]. Settings look like `fsync=on`.
    #[must_use]
    pub fn start(settings: &[&str]) -> Self {
        Self::empty(settings).with_role_and_database()
    }

    /// Starts such a server with a system identifier of its own. All others of a process share
    /// theirs, because they are copies of one `initdb`.
    #[must_use]
    pub fn start_unrelated() -> Self {
        let mut server = Self::empty(&[]);
        server.replace_data("initdb", "-U postgres -A trust -E UTF8 --locale=C");
        server.restart();
        server.with_role_and_database()
    }

    fn with_role_and_database(self) -> Self {
        self.sql("postgres")
            .run(&format!("CREATE ROLE {ROLE} LOGIN"));
        self.create(DATABASE);
        self
    }

    fn empty(settings: &[&str]) -> Self {
        let port = Port::claim();
        let server = Server::postgres(port.number(), &[&SETTINGS, settings].concat());
        Self {
            server: server.unwrap_or_else(|error| panic!("{error}; see tests/README.md")),
        }
    }

    /// Creates a database with the schema, and gives [`ROLE`] its rights.
    pub fn create(&self, database: &str) {
        self.sql("postgres")
            .run(&format!("CREATE DATABASE {database}"));
        let mut sql = self.sql(database);
        for migration in MIGRATIONS {
            sql.run(migration.sql);
        }
        sql.run(&format!(
            "GRANT USAGE ON SCHEMA lockruntime TO {ROLE};
             GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA lockruntime TO {ROLE}"
        ));
    }

    /// Its port on 127.0.0.1.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.server.port()
    }

    /// `127.0.0.1:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port())
    }

    /// The folder that contains its folder `data`.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.server.folder()
    }

    /// Writes a file into its folder `data`, for the server alone.
    pub fn write(&self, file: &str, text: &str) {
        let mut shell = self.server.command("sh");
        let script = r#"umask 077; printf %s "$2" > "data/$1""#;
        let status = shell.args(["-c", script, "sh", file, text]).status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "{file} can't be written"
        );
    }

    /// A connection of the superuser.
    #[must_use]
    pub fn sql(&self, database: &str) -> Sql {
        Sql::connect(self.port(), "postgres", database).expect("the server runs")
    }

    /// Changes a setting, and waits until new connections and the checkpointer have it. The
    /// checkpointer decides for all sessions whether commits wait for a replica.
    pub fn set(&self, name: &str, value: &str) {
        let mut sql = self.sql("postgres");
        sql.run(&format!("ALTER SYSTEM SET {name} = '{value}'"));
        sql.run("SELECT pg_reload_conf()");
        sql.until(&format!("current_setting('{name}') = '{value}'"));
        // The server signals the sessions before the checkpointer, and only then accepts a login.
        let mut sql = self.sql("postgres");
        // The checkpointer may have looked for signals just before, but looks again between two.
        sql.run("CHECKPOINT");
        sql.run("CHECKPOINT");
    }

    /// Stops the server without saving anything that is only in its memory.
    pub fn crash(&mut self) {
        self.server.crash().expect("its supervisor runs");
    }

    /// Starts it again, and returns when it has recovered.
    pub fn restart(&mut self) {
        self.server.start().expect("it has started before");
    }

    /// Freezes all its processes.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Lets them continue.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// The first process gets the signal first, so that it starts no others meanwhile.
    fn signal(&self, signal: Signal) {
        let send = |pid: &str| {
            // the process may have ended
            let _ = (pid.trim().parse().ok().and_then(Pid::from_raw))
                .map(|pid| kill_process(pid, signal));
        };
        let file = std::fs::read_to_string(self.folder().join("data/postmaster.pid"));
        let file = file.expect("the server runs");
        let first = file.lines().next().unwrap_or_default();
        send(first);
        let children = std::process::Command::new("ps")
            .args(["-A", "-o", "ppid=,pid="])
            .output();
        let children = children.expect("the tests need ps").stdout;
        for line in String::from_utf8_lossy(&children).lines() {
            if let Some((parent, child)) = line.trim().split_once(' ')
                && parent == first
            {
                send(child);
            }
        }
    }

    /// Starts a replica. From then on, this server's durable commits wait for it.
    #[must_use]
    pub fn replica(&self) -> Self {
        let mut replica = Self::empty(&[]);
        replica.follow(self);
        replica
    }

    /// Starts an asynchronous standby with this `application_name`, which connects to `port`. With
    /// `has_slot`, it uses the slot `NAME_slot`.
    #[must_use]
    pub fn standby(&self, name: &str, has_slot: bool, port: u16) -> Self {
        let mut sql = self.sql("postgres");
        let fsync: String = sql.value("SHOW fsync");
        let mut standby = Self::empty(&[&format!("fsync={fsync}")]);
        standby.copy_data(self);
        let mut settings = format!(
            "primary_conninfo = 'host=127.0.0.1 port={port} user=postgres sslmode=disable \
             application_name={name}'\n"
        );
        if has_slot {
            sql.run(&format!(
                "SELECT pg_create_physical_replication_slot('{name}_slot', true)"
            ));
            settings += &format!("primary_slot_name = '{name}_slot'\n");
        }
        standby.write("postgresql.auto.conf", &settings);
        standby.restart();
        sql.until(&format!(
            "EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '{name}' AND state = 'streaming')"
        ));
        standby
    }

    /// Throws its data away, and becomes the synchronous replica of `primary`.
    pub fn follow(&mut self, primary: &Self) {
        self.copy_data(primary);
        self.restart();
        primary.set("synchronous_standby_names", "*");
        primary
            .sql("postgres")
            .until("EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')");
        primary.commit_durably();
    }

    /// Stops, and replaces its data with a backup of `primary`.
    pub fn copy_data(&mut self, primary: &Self) {
        let arguments = format!(
            "-R -c fast --no-manifest -h 127.0.0.1 -U postgres -p {}",
            primary.port()
        );
        self.replace_data("pg_basebackup", &arguments);
    }

    /// Stops, and lets this program of PostgreSQL create the folder `data` anew.
    fn replace_data(&mut self, program: &str, arguments: &str) {
        self.crash();
        std::fs::remove_dir_all(self.folder().join("data")).expect("the folder is ours");
        let program = servers::program(program, "postgresql").expect("it comes with the server");
        let mut command = self.server.command(program);
        command.args(["-D", "data", "--no-sync"]);
        let output = command.args(arguments.split(' ')).output();
        let output = output.expect("it comes with the server");
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Connects a client that reads the logical changes of [`DATABASE`]. The server needs `wal_level=logical`.
    #[must_use]
    pub fn reader_of_changes(&self) -> Sql {
        let mut sql = self.sql(DATABASE);
        sql.run("CREATE PUBLICATION changes");
        sql.run("SELECT pg_create_logical_replication_slot('changes', 'pgoutput')");
        let login = format!("user\0postgres\0database\0{DATABASE}\0replication\0database\0");
        let mut reader = Sql::log_in(self.port(), &login).expect("the server runs");
        let start = b"START_REPLICATION SLOT changes LOGICAL 0/0 (proto_version '1', publication_names 'changes')\0";
        reader.send(b"Q", start).expect("it is connected");
        sql.until("EXISTS (SELECT FROM pg_replication_slots WHERE active)");
        reader
    }

    /// Makes this replica a primary without a replica.
    pub fn promote(&self) {
        self.set("synchronous_standby_names", "");
        assert_eq!(self.sql("postgres").run("SELECT pg_promote()"), ["t"]);
    }

    /// Returns when a synchronous replica has all that was committed so far.
    pub fn commit_durably(&self) {
        self.sql("postgres")
            .run("SELECT pg_logical_emit_message(true, '', '')");
    }

    /// Starts a PgBouncer in front of it, for these roles.
    #[must_use]
    pub fn pooler(&self, roles: &[&str]) -> Pooler {
        let port = Port::claim();
        let server = Server::pgbouncer(port.number(), &self.server, roles);
        Pooler {
            server: server.unwrap_or_else(|error| panic!("{error}; see tests/README.md")),
        }
    }

    /// The holders and tickets that are still alive, of keys that begin with this text.
    #[must_use]
    pub fn left_behind(&self, database: &str, prefix: &str) -> Vec<String> {
        self.sql(database).run(&format!(
            "SELECT convert_from(key, 'UTF8') || ' ' || what FROM lockruntime.locks JOIN (
                 SELECT id, 'is held' AS what, until FROM lockruntime.holders UNION ALL
                 SELECT id, 'has a queue', until FROM lockruntime.presence) alive USING (id)
             WHERE until > lockruntime.clock() AND starts_with(convert_from(key, 'UTF8'), '{prefix}')"
        ))
    }
}

impl Pooler {
    /// `127.0.0.1:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.server.port())
    }

    /// Kills it.
    pub fn crash(&mut self) {
        self.server.crash().expect("its supervisor runs");
    }

    /// Starts it again.
    pub fn restart(&mut self) {
        self.server.start().expect("it has started before");
    }
}

/// The lock URL of [`ROLE`] for this address, without TLS so that a [`Proxy`](crate::fault::Proxy) can read the messages. More parameters
/// can follow after a `&`.
#[must_use]
pub fn url(address: &str, database: &str) -> String {
    crate::server::named(&driver_url(address, database))
}

/// The same without `app` and `env`, which other clients don't know.
#[must_use]
pub fn driver_url(address: &str, database: &str) -> String {
    format!("postgres://{ROLE}@{address}/{database}?sslmode=disable")
}
