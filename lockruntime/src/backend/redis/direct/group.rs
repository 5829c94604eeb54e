//! Requests that wait on one connection, and go to the server in one call of `group.lua`. That halves the server's work for a free lock.
//! The requests of calls with `once` form their own groups, for `once/group.lua`.
//!
//! 1. Each request has its own outcome. If the call as a whole fails, each is repeated alone: by its caller if the script never began, or
//!    else by the watchdog.
//! 2. The reply names its group, so that no other group takes it for its own if a proxy has lost a message.
//! 3. A group has at most one request for each lock. If the server's clock goes back during the script, a second request could delete the
//!    record that the first one has written, and then get the lock too. `prelude.lua` explains why.

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use redis::{Arg, Cmd, RedisError, Value};
use tokio::sync::oneshot;

/// The size at which a group may be full. Smaller ones save the server too little.
const LEAST: usize = 4;
/// The largest group. Larger ones save the server no more.
const MOST: usize = 32;

/// `group.lua` with the scripts that it calls.
pub(crate) struct GroupScript {
    pub(crate) text: Cow<'static, str>,
    pub(crate) hash: String,
    pub(crate) is_once: bool,
}

/// One request for a group.
pub(crate) struct Member<'a> {
    pub(crate) script: &'a Arc<GroupScript>,
    pub(crate) is_release: bool,
    /// Its keys, and then its arguments.
    pub(crate) words: &'a Cmd,
    pub(crate) keys: usize,
}

impl Member<'_> {
    /// A hash of the lock's record, which is the first key. If two locks have the same hash, a group only ends early.
    fn lock_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        if let Some(Arg::Simple(record)) = self.words.args_iter().next() {
            hasher.write(record);
        }
        hasher.finish()
    }
}

/// What happened to one request of a group.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The lock was free and has this token now, which is also the server's clock in microseconds. Or the lock is free now.
    Usual(u64),
    /// What the script for one request has replied.
    Own(Value),
    /// The request failed, and may have been executed.
    Again,
    /// The call failed for all of its requests.
    Failed(RedisError),
    /// The reply belongs to another call.
    Unreadable,
}

/// Words of a command, as they are sent.
#[derive(Default)]
struct Words {
    bytes: Vec<u8>,
    count: usize,
}

impl Words {
    fn add(&mut self, word: &[u8]) {
        write_word(word, &mut self.bytes);
        self.count += 1;
    }
}

fn write_length(kind: u8, length: usize, to: &mut Vec<u8>) {
    to.push(kind);
    to.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    to.extend_from_slice(b"\r\n");
}

fn write_word(word: &[u8], to: &mut Vec<u8>) {
    write_length(b'$', word.len(), to);
    to.extend_from_slice(word);
    to.extend_from_slice(b"\r\n");
}

/// The requests of one kind.
#[derive(Default)]
struct Requests {
    keys: Words,
    arguments: Words,
    callers: Vec<oneshot::Sender<Outcome>>,
}

/// The group that isn't sent yet.
#[derive(Default)]
pub(super) struct OpenGroup {
    acquires: Requests,
    releases: Requests,
    /// The [`Member::lock_hash`] of each request.
    locks: Vec<u64>,
    script: Option<Arc<GroupScript>>,
    /// Whether the script's text was sent, and the server hasn't lost it since.
    pub(super) server_has_script: bool,
}

impl OpenGroup {
    pub(super) fn len(&self) -> usize {
        self.acquires.callers.len() + self.releases.callers.len()
    }

    /// A group takes half of the `callers` that wait on its connection. With all of them in one group, client and server would take turns
    /// instead of working at the same time.
    pub(super) fn is_full(&self, callers: usize) -> bool {
        self.len() >= (callers / 2).clamp(LEAST, MOST)
    }

    /// Whether the group has a request for this lock (invariant 3).
    pub(super) fn has(&self, member: &Member<'_>) -> bool {
        self.locks.contains(&member.lock_hash())
    }

    pub(super) fn add(&mut self, member: &Member<'_>, caller: oneshot::Sender<Outcome>) {
        self.locks.push(member.lock_hash());
        self.script.get_or_insert_with(|| Arc::clone(member.script));
        let requests = if member.is_release {
            &mut self.releases
        } else {
            &mut self.acquires
        };
        for (place, word) in member.words.args_iter().enumerate() {
            match word {
                Arg::Simple(key) if place < member.keys => requests.keys.add(key),
                Arg::Simple(argument) => requests.arguments.add(argument),
                Arg::Cursor | _ => {}
            }
        }
        requests.callers.push(caller);
    }

    /// Writes the group's command, and begins the next group. `None` if there are no requests.
    /// `name` is that of the connection's latest group.
    pub(super) fn close(&mut self, name: &mut u64, to: &mut Vec<u8>) -> Option<SentGroup> {
        let script = self.script.as_ref().filter(|_| self.len() > 0)?;
        let Self {
            acquires, releases, ..
        } = self;
        let keys = acquires.keys.count + releases.keys.count;
        write_length(
            b'*',
            5 + keys + acquires.arguments.count + releases.arguments.count,
            to,
        );
        let [verb, script] = match std::mem::replace(&mut self.server_has_script, true) {
            true => ["EVALSHA", &*script.hash],
            false => ["EVAL", &*script.text],
        };
        *name += 1;
        self.locks.clear();
        let mut digits = itoa::Buffer::new();
        let append = |words: &mut Words, to: &mut Vec<u8>| {
            to.append(&mut words.bytes);
            words.count = 0;
        };
        write_word(verb.as_bytes(), to);
        write_word(script.as_bytes(), to);
        write_word(digits.format(keys).as_bytes(), to);
        append(&mut acquires.keys, to);
        append(&mut releases.keys, to);
        write_word(digits.format(*name).as_bytes(), to);
        write_word(digits.format(acquires.callers.len()).as_bytes(), to);
        append(&mut acquires.arguments, to);
        append(&mut releases.arguments, to);
        let callers = acquires.callers.drain(..).chain(releases.callers.drain(..));
        Some(SentGroup {
            name: *name,
            callers: callers.collect(),
        })
    }
}

/// The callers of a group that waits for its reply, by their places.
pub(super) struct SentGroup {
    name: u64,
    callers: Vec<oneshot::Sender<Outcome>>,
}

impl SentGroup {
    pub(super) fn len(&self) -> usize {
        self.callers.len()
    }

    /// Gives each caller its outcome.
    pub(super) fn deliver(self, reply: Result<Value, RedisError>) {
        let mut parts = match reply {
            Ok(Value::Array(parts)) => parts.into_iter().peekable(),
            Ok(Value::ServerError(error)) => {
                return self.tell_all(|| Outcome::Failed(error.clone().into()));
            }
            Ok(_) | Err(_) => return self.tell_all(|| Outcome::Unreadable),
        };
        let mut number = || match parts.next()? {
            Value::BulkString(digits) => str::from_utf8(&digits).ok()?.parse::<u64>().ok(),
            Value::Nil | _ => None,
        };
        // invariant 2
        let Some(micros) = number()
            .filter(|name| *name == self.name)
            .and_then(|_| number())
        else {
            return self.tell_all(|| Outcome::Unreadable);
        };
        for (place, caller) in (0..).zip(self.callers) {
            let outcome = match parts.next_if_eq(&Value::Int(place)).map(|_| parts.next()) {
                None => Outcome::Usual(micros),
                Some(Some(Value::BulkString(word))) if word == b"AGAIN" => Outcome::Again,
                Some(own) => own.map_or(Outcome::Unreadable, Outcome::Own),
            };
            // fails if the caller has gone
            drop(caller.send(outcome));
        }
    }

    fn tell_all(self, outcome: impl Fn() -> Outcome) {
        for caller in self.callers {
            drop(caller.send(outcome()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script() -> Arc<GroupScript> {
        Arc::new(GroupScript {
            text: "text".into(),
            hash: "hash".to_owned(),
            is_once: false,
        })
    }

    /// The outcomes of a release and two acquire requests, which have joined in this order.
    fn outcomes(reply: &str) -> Vec<String> {
        let script = script();
        let mut group = OpenGroup::default();
        let callers = [(true, "r"), (false, "a"), (false, "b")].map(|(is_release, key)| {
            let (caller, outcome) = oneshot::channel();
            let (mut words, script) = (Cmd::new(), &script);
            let words = words.arg(key).arg(key.to_uppercase());
            group.add(
                &Member {
                    script,
                    is_release,
                    words,
                    keys: 1,
                },
                caller,
            );
            outcome
        });
        let mut sent = Vec::new();
        let waiting = group.close(&mut 0, &mut sent).unwrap();
        let expected = redis::cmd("EVAL")
            .arg(&["text", "3", "a", "b", "r", "1", "2", "A", "B", "R"])
            .get_packed_command();
        assert_eq!(sent, expected);
        waiting.deliver(redis::parse_redis_value(
            reply.replace(' ', "\r\n").as_bytes(),
        ));
        callers
            .map(|mut outcome| format!("{:?}", outcome.try_recv().unwrap()))
            .into()
    }

    #[test]
    fn a_group_is_full_with_half_of_the_callers() {
        let member = Member {
            script: &script(),
            is_release: true,
            words: &Cmd::new(),
            keys: 0,
        };
        for (callers, size) in [(6, 4), (24, 12), (64, 32), (1_000, 32)] {
            let mut group = OpenGroup::default();
            while !group.is_full(callers) {
                group.add(&member, oneshot::channel().0);
            }
            assert_eq!(group.len(), size, "{callers} callers");
        }
    }

    #[test]
    fn each_request_has_its_own_outcome() {
        assert_eq!(outcomes("*2 $1 1 $2 42 "), ["Usual(42)"; 3]);
        let mixed = outcomes("*6 $1 1 $2 42 :1 $5 AGAIN :2 :7 ");
        assert_eq!(mixed, ["Own(int(7))", "Usual(42)", "Again"]);
    }

    #[test]
    fn the_reply_to_another_call_decides_nothing() {
        for reply in [
            "*2 $1 2 $2 42 ",
            "$4 FREE ",
            "*1 $7 HANDOFF ",
            "*2 $5 STALE :42 ",
        ] {
            assert_eq!(outcomes(reply), ["Unreadable"; 3], "{reply}");
        }
    }
}
