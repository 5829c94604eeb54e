//! Compares the scripts of a quorum's node with and without their fast paths, in every combination
//! of what those paths look at.

use redis::Value;
use tests::RedisServer;
use tests::server::Raw;

use crate::script_texts::{NODE_ACQUIRE, NODE_RELEASE};

const ACQUIRE_FAST: &str =
    include_str!("../../../lockruntime/src/backend/redis/scripts/quorum/acquire_fast.lua");
const RELEASE_FAST: &str =
    include_str!("../../../lockruntime/src/backend/redis/scripts/quorum/release_fast.lua");

const KEYS: [&str; 6] = ["lock", "queue", "entries", "counter", "presence", "marker"];
const TICKET: &str = "00000000000000010000000000000001";
const RIVAL: &str = "00000000000000020000000000000002";
const TOKEN: &str = "1800000000000005";
/// TTLs follow the real clock, so they are compared in units of this many ms. All of them are
/// multiples of it, and so is the quarantine.
const UNIT: u64 = 600_000;

/// One version of a script, in a database of its own.
struct Side {
    raw: Raw,
    hash: String,
}

impl Side {
    fn both(server: &RedisServer, script: &str, fast_path: &str) -> [Self; 2] {
        assert!(script.contains(fast_path));
        let counting = fast_path.replace(" return ", " redis.call('INCR', 'fast') return ");
        [("0", ""), ("1", &counting)].map(|(database, fast_path_now)| {
            let raw = server.raw();
            raw.run::<()>(&["SELECT", database]);
            let script = script.replace(fast_path, fast_path_now);
            let script = script.replace("call('TIME')", "call('HMGET', 'clock', 's', 'us')");
            let hash = raw.run(&["SCRIPT", "LOAD", &script]);
            Self { raw, hash }
        })
    }

    /// Runs `commands` and then the script. Returns its reply, and what is left.
    fn run(&self, now: u64, commands: &[&str], arguments: &[&str]) -> String {
        self.raw.run::<()>(&[&["DEL"][..], &KEYS].concat());
        let seconds = (now / 1_000).to_string();
        (self.raw).run::<()>(&["HSET", "clock", "s", &seconds, "us", "7"]);
        for command in commands.iter().flat_map(|it| it.split_terminator(';')) {
            self.raw
                .run::<Value>(&command.split('|').collect::<Vec<_>>());
        }
        let call = [&["EVALSHA", &self.hash, "6"][..], &KEYS, arguments].concat();
        // A vote's clock is a number or its digits, and an error names its script's line.
        let reply = self.raw.attempt::<Vec<String>>(&call);
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => return format!("{:?} {}", error.code(), self.raw.has("lock")),
        };
        let keys = KEYS.map(|key| {
            let content = self.raw.attempt::<Option<String>>(&["GET", key]).ok();
            let left = u64::try_from(self.raw.run::<i64>(&["PTTL", key])).ok();
            let units = left.map(|left| left.div_ceil(UNIT));
            format!("{key} {content:?} {units:?}")
        });
        format!("{reply:?} {keys:#?}")
    }

    fn count_fast_returns(&self) -> u64 {
        self.raw.run::<Option<u64>>(&["GET", "fast"]).unwrap_or(0)
    }
}

fn lock(owner: &str, token: &str) -> String {
    format!("SET|lock|{{\"owner\":\"{owner}\",\"fencingToken\":{token},\"key\":1}}")
}

fn queue() -> String {
    format!(
        "ZADD|queue|1|{RIVAL};HSET|entries|{RIVAL}|1 ,\"key\":1}};ZADD|presence|9999999999999|{}",
        &RIVAL[..16]
    )
}

#[test]
fn a_fast_vote_does_what_the_general_one_does() {
    let server = RedisServer::start();
    let [general, fast] = Side::both(&server, NODE_ACQUIRE, ACQUIRE_FAST);
    let now = general.raw.time().as_secs() * 1_000;
    let holders = [String::new(), lock(RIVAL, TOKEN), queue()];
    let counters = [
        "",
        "SET|counter|1700000000000000|PX|3600000",
        "SET|counter|1800000000000005|PX|3600000",
        "SET|counter|1800000000000006|PX|3600000",
        "LPUSH|counter|foreign",
    ];
    let mut markers = vec![String::new(), "SET|marker|foreign".to_owned()];
    for since in [0, now - UNIT, now - UNIT + 1, now + UNIT] {
        for run in ["run", "earlier", ""] {
            markers.push(format!("SET|marker|{since} {run}|PX|{UNIT}"));
        }
    }
    let quarantine = UNIT.to_string();
    let started = (now - 5_000).to_string();
    for (latest, mode, run) in [
        (now, "queue", "run"),
        (now + 1, "queue", "run"),
        (now + 1, "reject", ""),
        (now - 1, "queue", "run"),
    ] {
        let request = format!("{latest} {UNIT} {mode}   ");
        let (rest, lease) = (",\"key\":1}", &quarantine);
        let arguments = [
            TICKET, rest, lease, &request, TOKEN, "2", lease, run, &started,
        ];
        for holder in &holders {
            for counter in counters {
                for marker in &markers {
                    let commands = [holder, counter, marker];
                    assert_eq!(
                        fast.run(now, &commands, &arguments),
                        general.run(now, &commands, &arguments),
                        "{commands:?} {arguments:?}"
                    );
                }
            }
        }
    }
    assert!(fast.count_fast_returns() >= 8);
}

#[test]
fn a_fast_release_does_what_the_general_one_does() {
    let server = RedisServer::start();
    let [general, fast] = Side::both(&server, NODE_RELEASE, RELEASE_FAST);
    let now = general.raw.time().as_secs() * 1_000;
    let locks = [
        String::new(),
        lock(TICKET, TOKEN),
        lock(TICKET, "1800000000000006"),
        lock(RIVAL, TOKEN),
        "SET|lock|foreign".to_owned(),
        "LPUSH|lock|foreign".to_owned(),
    ];
    let attempt = format!("{TICKET}\",\"fencingToken\":{TOKEN}");
    for owner in [TICKET, &attempt] {
        for arguments in [&[owner, ""][..], &[owner, TICKET], &[owner, "", "600000"]] {
            for lock in &locks {
                for queue in [String::new(), queue()] {
                    let commands = [lock.as_str(), &queue];
                    assert_eq!(
                        fast.run(now, &commands, arguments),
                        general.run(now, &commands, arguments),
                        "{commands:?} {arguments:?}"
                    );
                }
            }
        }
    }
    assert_eq!(fast.count_fast_returns(), 3);
}
