//! Direct commands to a server, without the lock's code.

use std::io::Write;
use std::net::TcpStream;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use redis::{Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo, Parser, RedisResult, Value};

use crate::socket::{Closing, Resuming};
use crate::{timing, wire};

/// Each sentinel may disconnect a server's clients during a failover. The limit is for a server
/// that closes every connection.
const MAX_RECONNECTS: usize = 8;

/// A blocking connection for direct commands. It works in every runtime.
///
/// A sentinel disconnects all clients of a server that it promotes or demotes, so this reconnects
/// and sends its command again. If only the reply was lost, the command runs twice.
pub struct Raw(Mutex<Session>);

/// The blocking connection of the redis crate gives its reply up when a signal interrupts the read.
struct Connection {
    stream: Closing,
    parser: Parser,
}

impl Connection {
    fn request(&mut self, command: &Cmd) -> RedisResult<Value> {
        self.stream.0.write_all(&command.get_packed_command())?;
        self.receive()
    }

    fn receive(&mut self) -> RedisResult<Value> {
        self.parser.parse_value(Resuming(&self.stream.0))
    }
}

struct Session {
    server: ConnectionInfo,
    /// `None` waits for a reply forever, as the tests of a paused server need.
    timeout: Option<Duration>,
    /// The last `SELECT`, which a new connection has to repeat.
    select: Option<Cmd>,
    connection: Option<Connection>,
}

impl Session {
    fn connect(&self) -> RedisResult<Connection> {
        let timeout = self.timeout.unwrap_or_else(timing::timeout);
        let address = self.server.addr().to_string();
        let address = address.parse().expect("an IP address and a port");
        let stream = Closing(TcpStream::connect_timeout(&address, timeout)?);
        stream.0.set_read_timeout(Some(timeout))?;
        let parser = Parser::new();
        let mut connection = Connection { stream, parser };
        let login = self.server.redis_settings();
        if let Some(password) = login.password() {
            let mut auth = redis::cmd("AUTH");
            auth.arg(login.username()).arg(password);
            connection.request(&auth)?.extract_error()?;
        }
        // A paused server accepts connections, so only a reply shows that it runs. Any will do.
        connection.request(redis::cmd("CLIENT").arg(&["SETINFO", "LIB-NAME", "tests"]))?;
        connection.stream.0.set_read_timeout(self.timeout)?;
        if let Some(select) = &self.select {
            connection.request(select)?.extract_error()?;
        }
        Ok(connection)
    }

    /// Closes the connection after an error, so that no later command gets a late reply.
    fn try_once<T>(
        &mut self,
        request: impl Fn(&mut Connection) -> RedisResult<T>,
    ) -> RedisResult<T> {
        let mut connection = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        let reply = request(&mut connection)?;
        self.connection = Some(connection);
        Ok(reply)
    }

    fn run<T>(&mut self, request: impl Fn(&mut Connection) -> RedisResult<T>) -> RedisResult<T> {
        for _ in 0..MAX_RECONNECTS {
            match self.try_once(&request) {
                Err(error) if error.is_connection_dropped() => {}
                outcome => return outcome,
            }
        }
        self.try_once(request)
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
            server: url.into_connection_info()?,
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
        let reply = session.run(|connection| connection.request(&command))?;
        let reply = redis::from_redis_value(reply.extract_error()?)?;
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

    /// Waits for the next message, after a `SUBSCRIBE` or a `PSUBSCRIBE`.
    #[must_use]
    pub fn next_message(&self) -> redis::Msg {
        let mut session = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let message = session.try_once(|connection| {
            let Closing(stream) = &connection.stream;
            stream.set_read_timeout(Some(timing::timeout()))?;
            connection.receive()
        });
        redis::Msg::from_owned_value(message.expect("a message arrives")).expect("it is a message")
    }

    /// Declares the server for the tests' `app` and `env`, as an operator would.
    pub fn declare(&self) {
        self.run::<()>(&["SET", &wire::declaration(), "cleared", "EX", "86400"]);
    }

    /// Deletes all keys but the declarations, so that calls with `"refuse"` see no loss of data.
    pub fn flush_unnoticed(&self) {
        let script = "local declarations = redis.call('KEYS', 'lib_mutex_queue:{*:}:k')
            local values = {}
            for place, key in ipairs(declarations) do values[place] = redis.call('GET', key) end
            redis.call('FLUSHALL')
            for place, key in ipairs(declarations) do redis.call('SET', key, values[place], 'EX', 86400) end";
        self.run::<()>(&["EVAL", script, "0"]);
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
    use std::net::TcpListener;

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

    #[tokio::test]
    #[cfg(target_os = "linux")]
    #[expect(unsafe_code, reason = "only libc sends a signal to one thread")]
    async fn a_signal_neither_fails_a_command_nor_repeats_it() {
        use std::os::unix::thread::JoinHandleExt;
        use tokio::signal::unix::{SignalKind, signal};

        let _handler = signal(SignalKind::window_change()).unwrap();
        let server = RedisServer::start();
        let url = format!("redis://{}", server.address());
        let client = std::thread::spawn(move || {
            let raw = Raw::open(&url, Some(timing::timeout())).unwrap();
            raw.run::<Value>(&["BLPOP", "empty", "0.2"])
        });
        while !client.is_finished() {
            // SAFETY: The thread isn't joined yet, so its id is valid.
            unsafe { libc::pthread_kill(client.as_pthread_t(), libc::SIGWINCH) };
            timing::pass(Duration::from_millis(1)).await;
        }
        assert_eq!(client.join().unwrap(), Value::Nil);
        assert_eq!(server.raw().calls("blpop"), 1);
    }

    #[test]
    fn a_server_that_stays_down_is_an_error() {
        let mut server = RedisServer::start();
        let admin = server.raw();
        server.kill();
        assert!(admin.attempt::<()>(&["PING"]).unwrap_err().is_io_error());
    }
}
