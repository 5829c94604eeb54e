//! Calls the Lua scripts. The first call on a connection sends the script's text, and later calls its hash. If the server no longer has the
//! script, the text is sent again.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, ErrorKind, RedisError, ServerErrorKind, Value};

use super::connect::Connection;
use super::direct::group::GroupScript;
use super::script_texts as texts;

/// One script and its hash.
pub(super) struct Script {
    text: Cow<'static, str>,
    hash: String,
    /// One of 64 bits, to remember that the server has the script. If two scripts share a bit, one of them may need an extra round trip.
    bit: u64,
}

impl Script {
    pub(super) fn new(text: impl Into<Cow<'static, str>>) -> Self {
        let text = text.into();
        let hash = redis::Script::new(&text).get_hash().to_owned();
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
                Err(error) if error.kind() == ServerErrorKind::NoScript.into() => {
                    if !std::mem::take(&mut by_hash) {
                        // This is the reply to the check that follows a late request, so the
                        // script may well have run.
                        drop(connection.unreadable_reply());
                        return Err((ErrorKind::Io, "a proxy has lost a request or a reply").into());
                    }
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
pub(super) const SIZE: usize = 1_024;
pub(super) const ARGUMENTS: usize = 20;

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

pub(super) struct Scripts {
    pub(super) acquire: Pair,
    pub(super) heartbeat: Pair,
    pub(super) release: Pair,
    pub(super) withdraw: Pair,
    pub(super) renew: Pair,
    pub(super) renew_many: Script,
    pub(super) snapshot: Script,
    pub(super) list: Script,
    pub(super) interrupted: Script,
    pub(super) group: Arc<GroupScript>,
    /// For calls with `once`.
    pub(super) acquire_once: Pair,
    pub(super) release_once: Pair,
    pub(super) withdraw_once: Pair,
    pub(super) acquire_once_directly: Script,
    pub(super) store_directly: Script,
    pub(super) group_once: Arc<GroupScript>,
    pub(super) result: Script,
}

impl Scripts {
    /// `counter_life`: how long a key's counter lasts, unless that is the default of `counter.lua`.
    pub(super) fn new(counter_life: Option<Duration>) -> Self {
        let counter = counter_life.map(counter_line);
        let script = |text: &'static str| match &counter {
            Some(counter) => Script::new(text.replacen(texts::COUNTER, counter, 1)),
            None => Script::new(text),
        };
        let pair = |[alone, shared]: [&'static str; 2], once| Pair {
            alone: script(alone),
            shared: script(shared),
            once,
        };
        let group = |text, is_once| {
            let Script { text, hash, .. } = script(text);
            Arc::new(GroupScript {
                text,
                hash,
                is_once,
            })
        };
        Self {
            acquire: pair(texts::ACQUIRE, false),
            heartbeat: pair(texts::HEARTBEAT, false),
            release: pair(texts::RELEASE, false),
            withdraw: pair(texts::WITHDRAW, false),
            renew: pair(texts::RENEW, false),
            renew_many: script(texts::RENEW_MANY),
            snapshot: script(texts::SNAPSHOT),
            list: script(texts::LIST),
            interrupted: script(texts::INTERRUPTED),
            group: group(texts::GROUP, false),
            acquire_once: pair(texts::ACQUIRE_ONCE, true),
            release_once: pair(texts::RELEASE_ONCE, true),
            withdraw_once: pair(texts::WITHDRAW_ONCE, true),
            acquire_once_directly: script(texts::ACQUIRE_ONCE_DIRECTLY),
            store_directly: script(texts::STORE_DIRECTLY),
            group_once: group(texts::GROUP_ONCE, true),
            result: script(texts::RESULT),
        }
    }

    /// The scripts of a node of a quorum. Such a node doesn't give the lock to the next ticket, but sends it a message to try.
    #[cfg(feature = "quorum")]
    pub(super) fn of_node() -> Self {
        let mut scripts = Self::new(None);
        scripts.heartbeat.alone = Script::new(texts::NODE_HEARTBEAT);
        scripts
    }
}

/// `counter.lua` for this life. An epoch is at most 28 % of it, so a counter always outlasts its last use by the other 72 %.
fn counter_line(life: Duration) -> String {
    let digits_within_epoch = (life.as_micros() * 10 / 36).max(1).ilog10();
    let (life, epoch) = (life.as_millis(), 16 - digits_within_epoch);
    format!("local COUNTER_LIFE, EPOCH = '{life}', {epoch}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_life_of_the_counter_has_shorter_epochs() {
        let line = |seconds| counter_line(Duration::from_secs(seconds));
        assert!(texts::COUNTER.ends_with(&line(3_600)));
        assert!(line(3_599).ends_with("'3599000', 8\n"));
        assert!(line(60).ends_with("'60000', 9\n"));
        assert!(line(10).ends_with("'10000', 10\n"));
    }
}
