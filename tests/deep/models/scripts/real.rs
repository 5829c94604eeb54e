//! The real scripts on a real server. No time passes: a tick is subtracted from what the keys and presences have left, so each run is exact.

use std::cell::Cell;

use redis::Value;
use tests::server::Raw;
use tests::wire;

use crate::rules::Config;
use crate::script_texts::{ACQUIRE, GROUP, HEARTBEAT, RELEASE, RENEW, RENEW_MANY, WITHDRAW};
use crate::server::{
    Acquire, Acquired, Handoff, HeartbeatReply, Number, Process, Released, Ticket,
};

/// One tick in ms. A run takes much less than half of it, on any machine.
const TICK: i64 = 300_000;
const CALLER: &str = "host:1:2:";
const REST: &str = ",\"key\":\"boleto\",\"version\":1}";
pub(super) const ALL_CHANNELS: &str = "handoffs:*";

// the places of the keys
pub(super) const RECORD: usize = 0;
const QUEUE: usize = 1;
pub(super) const WAITING: usize = 2;
pub(super) const NUMBER: usize = 3;
pub(super) const PRESENCE: usize = 4;

/// The parts of a reply.
type Parts = Vec<String>;

pub(super) struct Real<'a> {
    raw: &'a Raw,
    keys: [String; 5],
    /// The server's numbers, by the model's.
    numbers: Vec<u64>,
    /// Counts acquire requests and releases, which take the ways of [`Real::send`] in turn.
    sent: Cell<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) ticket: Ticket,
    pub(super) number: u64,
    pub(super) is_whole: bool,
}

/// What the server has, in the model's words.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stored {
    /// Ticket, token, ticks left.
    pub(super) owner: Option<(Ticket, u64, i64)>,
    pub(super) queue: Vec<Waiter>,
    pub(super) queue_length: usize,
    pub(super) queue_left: i64,
    /// Ticks left, by process.
    pub(super) present: Vec<i64>,
}

impl<'a> Real<'a> {
    pub(super) fn new(raw: &'a Raw) -> Self {
        raw.run::<()>(&["FLUSHALL"]);
        let queue = wire::queue("models");
        let [waiting, number, presence] = ["w", "n", "p"].map(|name| format!("{queue}:{name}"));
        Self {
            raw,
            keys: [wire::record("models"), queue, waiting, number, presence],
            numbers: vec![0],
            sent: Cell::new(0),
        }
    }

    // --- the requests

    pub(super) fn acquire(&self, c: &Config, request: Acquire) -> Parts {
        let lease = ms(c.times.lease).to_string();
        // half a tick more, so that the last tick is a whole one
        let left = ms(c.times.request) - ms(request.age) + TICK / 2;
        let last = (self.now() + left).to_string();
        let ticket = id(c, request.ticket);
        let channel = channel(c.process(request.ticket));
        let presence = ms(request.presence);
        let mode = if request.queues { "queue" } else { "reject" };
        let most = request.max_waiters.map(|most| most.to_string());
        let most = most.unwrap_or_default();
        let others = format!("{last} {presence} {mode} {most} {channel} {CALLER}");
        self.send(false, &[&ticket, REST, &lease, &others])
    }

    pub(super) fn heartbeat(&self, process: Process, presence: u8) -> Parts {
        let presence = ms(presence).to_string();
        self.eval(HEARTBEAT[0], 5, &[&process_id(process), &presence])
    }

    pub(super) fn renew(
        &self,
        c: &Config,
        ticket: Ticket,
        token: Number,
        lease: u8,
        many: bool,
    ) -> Parts {
        let token = self.numbers.get(usize::from(token)).copied().unwrap_or(1);
        let held = format!("{}\",\"fencingToken\":{token:016}", id(c, ticket));
        let lease = ms(lease).to_string();
        let parts = if many {
            self.eval(RENEW_MANY, 1, &[&lease, &held])
        } else {
            self.eval(RENEW[0], 1, &[&held, &lease])
        };
        let reply: i64 = parts[0].parse().unwrap();
        assert_eq!(reply.unsigned_abs(), token, "the reply names its token");
        vec![u8::from(reply > 0).to_string()]
    }

    pub(super) fn release(&self, c: &Config, ticket: Ticket, keep: Option<u8>) -> Parts {
        let id = id(c, ticket);
        let keep = keep.map(|keep| ms(keep).to_string());
        match keep {
            Some(keep) => self.eval(RELEASE[0], 5, &[&id, &keep]),
            None => self.send(true, &[&id]),
        }
    }

    pub(super) fn withdraw(&self, c: &Config, ticket: Ticket) -> Parts {
        let (id, name) = (id(c, ticket), name(c, ticket));
        let mut parts = self.eval(WITHDRAW[0], 5, &[&id, &name]);
        // the server's time
        parts.remove(0);
        parts
    }

    // --- replies with the model's numbers; read when all numbers of a step are known

    pub(super) fn acquired(&mut self, parts: &[String]) -> Acquired {
        match parts[0].as_str() {
            record if parts.len() == 1 => Acquired::Held {
                token: self.number(&record[59..75]),
            },
            "STALE" => Acquired::Stale,
            "HELD" => Acquired::Held {
                token: self.number(&parts[2]),
            },
            "WAIT" => Acquired::Queued {
                number: self.number(&parts[2]),
                rank: parts[3].parse().unwrap(),
                left: left(&parts[4]),
            },
            "BUSY" => Acquired::Busy {
                left: left(&parts[2]),
                waiting: parts[3].parse().ok(),
            },
            other => panic!("an acquire request brought {other}"),
        }
    }

    pub(super) fn heartbeat_reply(&mut self, parts: &[String]) -> HeartbeatReply {
        let more = parts[3] == "1";
        let first = Some(parts[1].as_str()).filter(|first| *first != "0");
        HeartbeatReply {
            first: first.map(|first| self.number(first)),
            left: left(&parts[2]),
            more,
        }
    }

    pub(super) fn released(&mut self, parts: &[String]) -> Released {
        match parts[0].as_str() {
            "FREE" => Released::Free,
            "HANDOFF" => Released::HandedOff,
            "HANDOFF_HERE" => Released::HandedOffHere(self.handoff(&parts[1..])),
            "KEPT" => Released::Kept,
            "ABSENT" => Released::Absent,
            "OTHER" => Released::Other,
            other => panic!("a release brought {other}"),
        }
    }

    /// Ticket, number and token.
    pub(super) fn handoff(&mut self, words: &[String]) -> Handoff {
        let number = self.number(&words[1]);
        Handoff {
            ticket: ticket_of(&words[0]),
            number,
            token: self.number(&words[2]),
        }
    }

    // --- time and losses

    pub(super) fn tick(&self) {
        for key in [RECORD, QUEUE, WAITING, PRESENCE] {
            let key = &self.keys[key];
            let left = self.raw.run::<i64>(&["PTTL", key]) - TICK;
            if ticks(left) > 0 {
                self.raw.run::<()>(&["PEXPIRE", key, &left.to_string()]);
            } else {
                self.raw.run::<()>(&["DEL", key]);
            }
        }
        let presence = &self.keys[PRESENCE];
        let processes: Vec<String> = self.raw.run(&["ZRANGE", presence, "0", "-1"]);
        let tick = (-TICK).to_string();
        for process in processes {
            (self.raw).run::<()>(&["ZINCRBY", presence, &tick, &process]);
        }
    }

    pub(super) fn lose_data(&self) {
        self.raw.run::<()>(&["FLUSHALL"]);
    }

    pub(super) fn lose(&self, key: usize) {
        self.raw.run::<()>(&["DEL", &self.keys[key]]);
    }

    // --- what the server has

    /// Also checks that each key has an expiry, and that nothing else is there.
    pub(super) fn stored(&self, c: &Config) -> Stored {
        for key in self.raw.keys("*") {
            assert!(self.keys.contains(&key), "{key} doesn't belong to the lock");
            assert!(self.raw.left(&key).is_some(), "{key} has no expiry");
        }
        let [record, queue, waiting, _, presence] = &self.keys;
        let owner = self.raw.run::<Option<String>>(&["GET", record]);
        let owner = owner.map(|json| {
            let (owner, token) = wire::owner_of(&json);
            (ticket_of(&owner), token, self.left(record))
        });
        let mut whole: Vec<String> = self.raw.run(&["HKEYS", waiting]);
        let names: Vec<String> = self.raw.run(&["ZRANGE", queue, "0", "-1", "WITHSCORES"]);
        let waiters = names.chunks(2).map(|pair| {
            let before = whole.len();
            whole.retain(|name| *name != pair[0]);
            Waiter {
                ticket: ticket_of(&pair[0]),
                number: pair[1].parse().unwrap(),
                is_whole: whole.len() < before,
            }
        });
        let waiters: Vec<Waiter> = waiters.collect();
        assert!(whole.is_empty(), "{whole:?} don't wait");
        let now = self.now();
        let present = (0..c.processes()).map(|process| {
            let process = process_id(process);
            let ends: Option<i64> = self.raw.run(&["ZSCORE", presence, &process]);
            ends.map_or(0, |ends| ticks(ends - now).max(0))
        });
        Stored {
            owner,
            queue_length: waiters.len(),
            queue: waiters,
            queue_left: self.left(queue).max(0),
            present: present.collect(),
        }
    }

    fn left(&self, key: &str) -> i64 {
        ticks(self.raw.run::<i64>(&["PTTL", key]))
    }

    fn now(&self) -> i64 {
        i64::try_from(self.raw.time().as_millis()).unwrap()
    }

    /// The model's number for one of the server's. A new one must be greater than all before.
    pub(super) fn number(&mut self, text: &str) -> Number {
        let number: u64 = text.parse().unwrap();
        let known = self.numbers.iter().position(|known| *known == number);
        let place = known.unwrap_or_else(|| {
            let newest = self.numbers.last().unwrap();
            assert!(number > *newest, "{number} after {newest}");
            self.numbers.push(number);
            self.numbers.len() - 1
        });
        Number::try_from(place).unwrap()
    }

    /// Sends an acquire request or a release: with all keys, with those of a free lock, or in a group.
    fn send(&self, is_release: bool, arguments: &[&str]) -> Parts {
        let [record, queue, _, number, _] = &self.keys;
        let (script, keys) = match is_release {
            true => (RELEASE[0], vec![&**record, queue]),
            false => (ACQUIRE[0], vec![&**record, queue, number]),
        };
        match self.sent.replace(self.sent.get() + 1) % 3 {
            0 => self.eval(script, 5, arguments),
            1 => self.eval_with(script, &keys, arguments),
            _ => self.in_group(is_release, &keys, arguments),
        }
    }

    /// Sends a request between the acquire request and the release of another lock, and checks that both succeed.
    fn in_group(&self, is_release: bool, keys: &[&str], arguments: &[&str]) -> Parts {
        let (record, queue, ticket) = (
            wire::record("beside"),
            wire::queue("beside"),
            "b".repeat(32),
        );
        let (number, details) = (
            format!("{queue}:n"),
            format!("{} 1 reject   {CALLER}", self.now() + TICK),
        );
        let keys = [&[&*record, &queue, &number], keys, &[&record, &queue]].concat();
        let acquires = if is_release { "1" } else { "2" };
        let all = [
            &["7", acquires, &ticket, REST, "60000", &details],
            arguments,
            &[&ticket],
        ]
        .concat();
        let parts = self.eval_with(GROUP, &keys, &all);
        assert_eq!(
            self.raw.run::<u8>(&["DEL", &record, &number]),
            1,
            "{parts:?}"
        );
        let [name, micros, own @ ..] = &parts[..] else {
            panic!("a group brought {parts:?}");
        };
        assert_eq!(name, "7");
        // the other lock's requests have replies of their own if ours isn't the usual case
        let own = own
            .strip_suffix(&["2".to_owned(), "FREE".to_owned()])
            .unwrap_or(own);
        let own = if own.first().is_some_and(|place| place == "0") {
            &own[2..]
        } else {
            own
        };
        match own {
            [] if is_release => vec!["FREE".to_owned()],
            [] => ["HELD", "", micros].map(str::to_owned).into(),
            [_place, reply @ ..] => reply.into(),
        }
    }

    fn eval(&self, script: &str, keys: usize, arguments: &[&str]) -> Parts {
        let keys: Vec<_> = self.keys.iter().take(keys).map(String::as_str).collect();
        self.eval_with(script, &keys, arguments)
    }

    fn eval_with(&self, script: &str, keys: &[&str], arguments: &[&str]) -> Parts {
        let count = keys.len().to_string();
        let command = [&["EVAL", script, &count], keys, arguments].concat();
        let mut parts = Vec::new();
        flatten(&self.raw.run::<Value>(&command), &mut parts);
        parts
    }
}

fn flatten(value: &Value, parts: &mut Parts) {
    match value {
        Value::Int(number) => parts.push(number.to_string()),
        Value::BulkString(bytes) => parts.push(String::from_utf8(bytes.clone()).unwrap()),
        Value::Array(values) => values.iter().for_each(|value| flatten(value, parts)),
        other => panic!("a script returned {other:?}"),
    }
}

fn ms(ticks: u8) -> i64 {
    i64::from(ticks) * TICK
}

/// To the nearest.
fn ticks(ms: i64) -> i64 {
    (ms + TICK / 2).div_euclid(TICK)
}

/// What a reply says that a lease has left; negative if there is none.
fn left(ms: &str) -> u8 {
    u8::try_from(ticks(ms.parse().unwrap()).max(0)).unwrap()
}

pub(super) fn channel(process: Process) -> String {
    format!("handoffs:{process}")
}

/// Not all zeros, which would be nobody's.
fn process_id(process: Process) -> String {
    format!("a{process:015x}")
}

fn id(c: &Config, ticket: Ticket) -> String {
    format!("{}{ticket:016x}", process_id(c.process(ticket)))
}

fn name(c: &Config, ticket: Ticket) -> String {
    format!("{CALLER}{}", id(c, ticket))
}

fn ticket_of(name: &str) -> Ticket {
    Ticket::from_str_radix(&name[name.len() - 16..], 16).unwrap()
}
