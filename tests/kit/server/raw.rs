//! Direct commands to a server, without the lock's code.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use redis::{Client, Connection, FromRedisValue, RedisResult};

use crate::timing;

/// Each sentinel may disconnect a server's clients during a failover. The limit is for a server
/// that closes every connection.
const MAX_RECONNECTS: usize = 8;

/// A blocking connection for direct commands. It works in every runtime.
///
/// A sentinel disconnects all clients of a server that it promotes or demotes, so this reconnects
/// and sends its command again. If only the reply was lost, the command runs twice.
pub struct Raw(Mutex<Session>);

struct Session {
    client: Client,
    /// `None` waits for a reply forever, as the tests of a paused server need.
    timeout: Option<Duration>,
    /// The last `SELECT`, which a new connection has to repeat.
    select: Option<redis::Cmd>,
    connection: Option<Connection>,
}

impl Session {
    fn connection(&mut self) -> RedisResult<&mut Connection> {
        if let Some(connection) = self.connection.take() {
            return Ok(self.connection.insert(connection));
        }
        let timeout = self.timeout.unwrap_or_else(timing::timeout);
        let mut connection = self.client.get_connection_with_timeout(timeout)?;
        connection.set_read_timeout(self.timeout)?;
        if let Some(select) = &self.select {
            select.exec(&mut connection)?;
        }
        Ok(self.connection.insert(connection))
    }

    fn run<T>(&mut self, request: impl Fn(&mut Connection) -> RedisResult<T>) -> RedisResult<T> {
        for _ in 0..MAX_RECONNECTS {
            match self.connection().and_then(&request) {
                Err(error) if error.is_connection_dropped() => self.connection = None,
                outcome => return outcome,
            }
        }
        self.connection().and_then(request)
    }
}

impl std::fmt::Debug for Raw {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Raw")
    }
}

impl Raw {
    /// Connects to `redis://…`.
    #[must_use]
    pub fn connect(url: &str) -> Self {
        Self::open(url, None).unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    /// Connects to `127.0.0.1:port`, without a password. `None` if there is no reply soon.
    #[must_use]
    pub fn try_connect(address: &str) -> Option<Self> {
        Self::open(&format!("redis://{address}"), Some(timing::moment())).ok()
    }

    fn open(url: &str, timeout: Option<Duration>) -> RedisResult<Self> {
        let mut session = Session {
            client: Client::open(url)?,
            timeout,
            select: None,
            connection: None,
        };
        session.run(|_| Ok(()))?;
        Ok(Self(Mutex::new(session)))
    }

    /// Executes a command.
    pub fn attempt<T: FromRedisValue>(&self, command: &[&str]) -> RedisResult<T> {
        let (name, arguments) = command.split_first().expect("a command has a name");
        let mut command = redis::cmd(name);
        command.arg(arguments);
        let mut session = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let reply = session.run(|connection| command.query(connection))?;
        if *name == "SELECT" {
            session.select = Some(command);
        }
        Ok(reply)
    }

    /// Executes a command that must succeed.
    pub fn run<T: FromRedisValue>(&self, command: &[&str]) -> T {
        self.attempt(command)
            .unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }

    /// All keys that match `pattern`.
    #[must_use]
    pub fn keys(&self, pattern: &str) -> Vec<String> {
        let mut cursor = "0".to_owned();
        let mut keys = Vec::new();
        loop {
            let (next, page): (String, Vec<String>) =
                self.run(&["SCAN", &cursor, "MATCH", pattern, "COUNT", "1000"]);
            keys.extend(page);
            if next == "0" {
                keys.sort();
                keys.dedup();
                return keys;
            }
            cursor = next;
        }
    }

    /// The time until a key expires; `None` if it doesn't exist.
    ///
    /// # Panics
    /// If the key never expires. All keys of the locks must expire.
    #[must_use]
    pub fn left(&self, key: &str) -> Option<Duration> {
        match self.run::<i64>(&["PTTL", key]) {
            -2 => None,
            -1 => panic!("{key} has no expiry"),
            left => Some(Duration::from_millis(left.unsigned_abs())),
        }
    }

    /// Whether a key exists.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        self.run(&["EXISTS", key])
    }

    /// The server's clock, since 1970.
    #[must_use]
    pub fn time(&self) -> Duration {
        let (seconds, micros): (u64, u64) = self.run(&["TIME"]);
        Duration::from_secs(seconds) + Duration::from_micros(micros)
    }

    /// How often the server executed a command (lower case), including calls by scripts.
    #[must_use]
    pub fn calls(&self, command: &str) -> u64 {
        let text: String = self.run(&["INFO", "commandstats"]);
        let prefix = format!("cmdstat_{command}:calls=");
        text.lines()
            .find_map(|line| line.strip_prefix(&prefix))
            .and_then(|rest| rest.split(',').next())
            .map_or(0, |count| count.parse().expect("a count"))
    }
}

#[cfg(test)]
mod tests {
    use std::io::copy;
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::RedisServer;
    use crate::server::Settings;

    #[test]
    fn a_disconnected_admin_keeps_its_login_and_its_database() {
        let server = RedisServer::with(Settings::default().password("secret"));
        let admin = server.raw();
        admin.run::<()>(&["SELECT", "2"]);
        admin.run::<()>(&["SET", "a", "1"]);
        for _ in 0..=MAX_RECONNECTS {
            let id: u64 = admin.run(&["CLIENT", "ID"]);
            // what a sentinel sends to a server that it promotes
            server
                .raw()
                .run::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);
            assert!(admin.has("a"));
            assert_ne!(admin.run::<u64>(&["CLIENT", "ID"]), id);
        }
    }

    #[test]
    fn an_admin_survives_a_reset_during_its_handshake() {
        let server = RedisServer::start();
        let mut upstream = TcpStream::connect(server.address()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            // closing a socket with unread data resets it
            listener.accept()?.0.peek(&mut [0])?;
            let (mut client, _) = listener.accept()?;
            let mut requests = client.try_clone()?;
            let mut replies = upstream.try_clone()?;
            std::thread::spawn(move || copy(&mut requests, &mut upstream));
            copy(&mut replies, &mut client)
        });
        assert_eq!(Raw::connect(&url).run::<String>(&["PING"]), "PONG");
    }

    #[test]
    fn a_server_that_stays_down_is_an_error() {
        let mut server = RedisServer::start();
        let admin = server.raw();
        server.kill();
        assert!(admin.attempt::<()>(&["PING"]).unwrap_err().is_io_error());
    }
}
