//! Calls the Lua scripts. The first call on a connection sends the script's text, and later calls its hash. If the server no longer has the
//! script, the text is sent again.

use redis::{Cmd, RedisError, ServerErrorKind, Value};

use super::connect::Connection;

/// One script and its hash.
pub(super) struct Script {
    text: &'static str,
    hash: String,
    /// One of 64 bits, to remember that the server has the script. If two scripts share a bit, one of them may need an extra round trip.
    bit: u64,
}

impl Script {
    pub(super) fn new(text: &'static str) -> Self {
        let hash = redis::Script::new(text).get_hash().to_owned();
        let bit = 1 << (hash.bytes().fold(0, u8::wrapping_add) % 64);
        Self { text, hash, bit }
    }

    /// Runs the script over `connection`. `write` adds `keys` keys to the command, and then the arguments. `asking`: the cluster is moving the
    /// keys to this server.
    pub(super) async fn call(
        &self,
        connection: &Connection,
        asking: bool,
        keys: usize,
        write: impl Fn(&mut Cmd),
    ) -> Result<Value, RedisError> {
        // a loop with one `await` keeps the future small, and each request allocates it
        let mut by_hash = !connection.needs_script_text(self.bit);
        loop {
            let command = if by_hash {
                command("EVALSHA", self.hash.as_bytes(), keys, &write)
            } else {
                self.whole(keys, &write)
            };
            match send(connection, asking, &command).await {
                // the server doesn't have the script, so it has not run
                Err(error) if by_hash && error.kind() == ServerErrorKind::NoScript.into() => {
                    by_hash = false;
                }
                reply => return reply,
            }
        }
    }

    /// A command with the script's text, which works even if the server doesn't have the script.
    pub(super) fn whole(&self, keys: usize, write: impl Fn(&mut Cmd)) -> Cmd {
        command("EVAL", self.text.as_bytes(), keys, write)
    }
}

async fn send(connection: &Connection, asking: bool, command: &Cmd) -> Result<Value, RedisError> {
    #[cfg(feature = "cluster")]
    if asking {
        // boxed, because it is large and rare
        return Box::pin(connection.send_asking(command)).await;
    }
    #[cfg(not(feature = "cluster"))]
    let _ = asking;
    connection.send(command).await
}

/// The usual size of an acquire request in bytes, and its number of arguments.
const SIZE: usize = 1_024;
const ARGUMENTS: usize = 20;

fn command(verb: &str, script: &[u8], keys: usize, write: impl Fn(&mut Cmd)) -> Cmd {
    let mut command = Cmd::with_capacity(ARGUMENTS, SIZE);
    command.arg(verb).arg(script).arg(keys);
    write(&mut command);
    command
}

/// The scripts of one request.
pub(super) struct Pair {
    /// For exclusive locks. It replies `SHARED` if the other script is needed.
    pub(super) alone: Script,
    pub(super) shared: Script,
    /// Whether the scripts also need the keys of a call with `once`.
    pub(super) once: bool,
}

impl Pair {
    fn new(alone: Script, shared: Script) -> Self {
        Self {
            alone,
            shared,
            once: false,
        }
    }

    fn with_once(mut self) -> Self {
        self.once = true;
        self
    }
}

pub(super) struct Scripts {
    pub(super) acquire: Pair,
    pub(super) heartbeat: Pair,
    pub(super) release: Pair,
    pub(super) withdraw: Pair,
    pub(super) renew: Pair,
    pub(super) renew_many: Script,
    pub(super) snapshot: Script,
    pub(super) list: Script,
    /// For calls with `once`.
    pub(super) acquire_once: Pair,
    pub(super) release_once: Pair,
    pub(super) withdraw_once: Pair,
    pub(super) result: Script,
}

macro_rules! text {
    ($($part:literal),*) => {
        concat!($(include_str!(concat!("scripts/", $part, ".lua"))),*)
    };
}

macro_rules! script {
    ($($part:literal),*) => {
        Script::new(text!($($part),*))
    };
}

/// An acquire script for calls with `once`. It becomes a function, because the mark depends on what it returns.
macro_rules! marking {
    ($($part:literal),*) => {
        Script::new(concat!(
            text!("once/marks", "once/acquire"),
            "local function acquire()\n",
            text!($($part),*),
            "end\n",
            text!("once/mark")
        ))
    };
}

/// A script for shared locks, together with the code that it shares with other scripts.
macro_rules! shared {
    ($name:literal) => {
        script!("prelude", "queue", "handoff", "shared/prelude", $name)
    };
}

impl Scripts {
    pub(super) fn new() -> Self {
        Self {
            acquire: Pair::new(
                script!(
                    "acquire_fast",
                    "request",
                    "prelude",
                    "queue",
                    "join",
                    "acquire",
                    "handoff",
                    "acquire_unheld"
                ),
                script!(
                    "request",
                    "prelude",
                    "queue",
                    "join",
                    "handoff",
                    "shared/prelude",
                    "shared/acquire"
                ),
            ),
            heartbeat: Pair::new(
                script!("prelude", "queue", "handoff", "heartbeat"),
                shared!("shared/heartbeat"),
            ),
            release: Pair::new(
                script!("release_fast", "prelude", "handoff", "release"),
                shared!("shared/release"),
            ),
            withdraw: Pair::new(
                script!("prelude", "handoff", "withdraw"),
                shared!("shared/withdraw"),
            ),
            renew: Pair::new(script!("renew"), shared!("shared/renew")),
            renew_many: script!("renew_many"),
            snapshot: script!("prelude", "snapshot"),
            list: script!("prelude", "list"),
            acquire_once: Pair::new(
                marking!(
                    "acquire_fast",
                    "request",
                    "prelude",
                    "queue",
                    "join",
                    "acquire",
                    "handoff",
                    "acquire_unheld"
                ),
                marking!(
                    "request",
                    "prelude",
                    "queue",
                    "join",
                    "handoff",
                    "shared/prelude",
                    "shared/acquire"
                ),
            )
            .with_once(),
            release_once: Pair::new(
                script!("once/marks", "prelude", "handoff", "once/store", "release"),
                script!(
                    "once/marks",
                    "prelude",
                    "queue",
                    "handoff",
                    "shared/prelude",
                    "once/store",
                    "shared/release"
                ),
            )
            .with_once(),
            withdraw_once: Pair::new(
                script!(
                    "once/marks",
                    "once/unmark",
                    "prelude",
                    "handoff",
                    "withdraw"
                ),
                script!(
                    "once/marks",
                    "once/unmark",
                    "prelude",
                    "queue",
                    "handoff",
                    "shared/prelude",
                    "shared/withdraw"
                ),
            )
            .with_once(),
            result: script!("once/marks", "prelude", "once/result"),
        }
    }

    /// A script for a node of a quorum. Such a node doesn't give the lock to the next ticket, but sends it a message to try.
    #[cfg(feature = "quorum")]
    pub(super) fn of_node() -> Self {
        Self {
            heartbeat: Pair::new(
                script!("prelude", "queue", "handoff", "quorum/prelude", "heartbeat"),
                shared!("shared/heartbeat"),
            ),
            ..Self::new()
        }
    }
}
