//! The scripts of `once` with or without their fast paths, each in a database of its own.

use redis::{RedisResult, Value};
use tests::RedisServer;
use tests::server::Raw;

use crate::script_texts::{ACQUIRE_ONCE, RELEASE_ONCE, WITHDRAW_ONCE};

const ACQUIRE_FAST: &str =
    include_str!("../../../../lockruntime/src/backend/redis/scripts/once/acquire_fast.lua");
const STORE_FAST: &str =
    include_str!("../../../../lockruntime/src/backend/redis/scripts/once/store_fast.lua");

/// In the order of the scripts.
pub(super) const KEYS: [&str; 9] = [
    "record", "queue", "entries", "counter", "presence", "result", "marks", "late", "labels",
];

/// Returns a line with each key's name, TTL and content.
const DUMP: &str = "
local lines = {}
for i, key in ipairs(KEYS) do
  local kind = redis.call('TYPE', key).ok
  local items = kind == 'string' and { redis.call('GET', key) }
    or kind == 'zset' and redis.call('ZRANGE', key, 0, -1)
    or kind == 'hash' and redis.call('HKEYS', key) or { kind }
  table.sort(items)
  local read = kind == 'zset' and 'ZSCORE' or kind == 'hash' and 'HGET'
  for j, item in ipairs(read and items or {}) do
    items[j] = item .. ' ' .. redis.call(read, key, item)
  end
  lines[i] = key .. ' ' .. redis.call('PTTL', key) .. ' ' .. table.concat(items, ' ')
end
return table.concat(lines, '\\n')";

#[derive(Clone, Copy, Debug)]
pub(super) enum Script {
    Acquire,
    Release,
    Withdraw,
}

pub(super) struct Side {
    pub(super) raw: Raw,
    hashes: [String; 3],
}

impl Side {
    pub(super) fn new(server: &RedisServer, has_fast_paths: bool) -> Self {
        let raw = server.raw();
        raw.run::<()>(&["SELECT", if has_fast_paths { "1" } else { "0" }]);
        let edit = |script: &str, fast_path: &str, name: &str| {
            assert!(script.contains(fast_path));
            let counting = format!(" redis.call('INCR', '{name}') return ");
            let counting = fast_path.replace(" return ", &counting);
            script.replace(fast_path, if has_fast_paths { &counting } else { "" })
        };
        let scripts = [
            edit(ACQUIRE_ONCE[0], ACQUIRE_FAST, "fast acquires"),
            edit(RELEASE_ONCE[0], STORE_FAST, "fast releases"),
            WITHDRAW_ONCE[0].to_owned(),
        ];
        let hashes = scripts.map(|script| {
            // The test sets the clock, so that both sides must give out the same tokens.
            let script = script.replace("call('TIME')", "call('HMGET', 'clock', 's', 'us')");
            raw.run(&["SCRIPT", "LOAD", &script])
        });
        Self { raw, hashes }
    }

    pub(super) fn set_clock(&self, micros: u64) {
        let seconds = (micros / 1_000_000).to_string();
        let micros = (micros % 1_000_000).to_string();
        self.raw
            .run(&["HSET", "clock", "s", &seconds, "us", &micros])
    }

    pub(super) fn call(&self, script: Script, arguments: &[&str]) -> RedisResult<Value> {
        let start = ["EVALSHA", &self.hashes[script as usize], "9"];
        self.raw.attempt(&[&start[..], &KEYS, arguments].concat())
    }

    pub(super) fn clear(&self) {
        self.raw.run(&[&["DEL"][..], &KEYS].concat())
    }

    /// Sets the keys aside for `restore`. All of them must exist.
    pub(super) fn save(&self) {
        for key in KEYS {
            self.raw
                .run::<()>(&["RENAME", key, &format!("saved {key}")]);
        }
    }

    /// Restores the keys that have a bit in `subset`, and deletes the others.
    pub(super) fn restore(&self, subset: u16) {
        self.clear();
        for (bit, key) in KEYS.into_iter().enumerate() {
            if subset >> bit & 1 == 1 {
                self.raw.run::<()>(&["COPY", &format!("saved {key}"), key]);
            }
        }
    }

    pub(super) fn dump(&self) -> String {
        self.raw.run(&[&["EVAL", DUMP, "9"][..], &KEYS].concat())
    }

    /// How many acquire requests and how many releases have returned from a fast path.
    pub(super) fn fast_returns(&self) -> [u64; 2] {
        let count = |name| self.raw.run::<Option<u64>>(&["GET", name]).unwrap_or(0);
        ["fast acquires", "fast releases"].map(count)
    }
}
