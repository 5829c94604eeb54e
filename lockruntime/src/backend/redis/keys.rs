//! The names of one lock's keys, all in one slot.

use redis::{Cmd, RedisWrite};

/// The number of keys of an exclusive lock, and of a shared one.
pub(super) const ALONE: usize = 5;
pub(super) const SHARED: usize = 7;
/// The number of keys that it takes to acquire a free lock, and to release it. See `keys.lua`.
pub(super) const TO_ACQUIRE: usize = 3;
pub(super) const TO_RELEASE: usize = 2;
/// The number of keys from [`of_holders`].
pub(super) const HOLDERS: usize = 3;
/// The suffixes of the keys: queue, waiting tickets, last number, presence, holders, records of the holders.
const SUFFIXES: [&str; SHARED - 1] = ["", ":w", ":n", ":p", ":h", ":r"];

/// The number of additional keys of a call with `once`, and their suffixes: the result, the marks,
/// the result for late waiters, and the marks' labels.
pub(super) const ONCE: usize = 4;
const ONCE_SUFFIXES: [&str; ONCE] = [":d", ":m", ":l", ":f"];

/// The keys in the order of the scripts. The record's key has no braces, so a cluster hashes all of it. The other keys contain it in
/// braces, so they are in the same slot.
pub(super) fn of(record: &str) -> [String; ALONE] {
    let [record, queue, waiting, number, presence, ..] = shared(record);
    [record, queue, waiting, number, presence]
}

/// The same keys, and those for the holders of a shared lock.
pub(super) fn shared(record: &str) -> [String; SHARED] {
    let mut names = SUFFIXES
        .map(|suffix| format!("lib_mutex_queue:{{{record}}}{suffix}"))
        .into_iter();
    std::array::from_fn(|place| match place {
        0 => record.to_owned(),
        _ => names.next().unwrap_or_default(),
    })
}

/// Adds keys to a command. `count` is [`ALONE`], [`SHARED`], [`TO_ACQUIRE`] or [`TO_RELEASE`].
pub(super) fn write(record: &str, count: usize, command: &mut Cmd) {
    write_with(record, count, false, command);
}

/// The same. With `once`, the keys of such a call follow the first five.
pub(super) fn write_with(record: &str, count: usize, once: bool, command: &mut Cmd) {
    command.write_arg(record.as_bytes());
    let (alone, holders) = match count {
        TO_RELEASE => (&[""][..], &[][..]),
        TO_ACQUIRE => (&["", ":n"][..], &[][..]),
        _ => SUFFIXES.split_at(ALONE - 1),
    };
    let once: &[&str] = if once { &ONCE_SUFFIXES } else { &[] };
    let mut key = String::with_capacity(record.len() + 20);
    for part in ["lib_mutex_queue:{", record, "}"] {
        key.push_str(part);
    }
    let queue = key.len();
    for suffix in (alone.iter().chain(once)).chain(holders.iter().take(count.saturating_sub(ALONE)))
    {
        key.push_str(suffix);
        command.write_arg(key.as_bytes());
        key.truncate(queue);
    }
}

/// The keys that exist as long as a shared lock is held: while a cluster moves a slot, it refuses calls with keys that don't exist.
pub(super) fn of_holders(record: &str) -> [String; HOLDERS] {
    let [record, .., holders, records] = shared(record);
    [record, holders, records]
}

/// The key of a lock's marks.
pub(super) fn marks(record: &str) -> String {
    format!("lib_mutex_queue:{{{record}}}:m")
}

/// The record's key, from any key that only exists while somebody holds the lock or waits for it.
pub(super) fn record_of(name: &str) -> Option<&str> {
    match name.strip_prefix("lib_mutex_queue:{") {
        Some(queue) => queue.strip_suffix('}'),
        None => name.starts_with("lib_lock:").then_some(name),
    }
}

/// The record's key, from the key of its marks.
pub(super) fn record_of_marks(name: &str) -> Option<&str> {
    name.strip_prefix("lib_mutex_queue:{")?.strip_suffix("}:m")
}

/// The record's key, from the key of its result or of its marks.
pub(super) fn record_of_once(name: &str) -> Option<&str> {
    let of_result = name.strip_prefix("lib_mutex_queue:{")?.strip_suffix("}:d");
    of_result.or_else(|| record_of_marks(name))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_lock_is_found_by_its_record_and_by_its_queue() {
        let names = super::of("lib_lock:app:prod:boleto:42");
        let found: Vec<_> = names.iter().map(|name| super::record_of(name)).collect();
        let record = Some("lib_lock:app:prod:boleto:42");
        assert_eq!(found, [record, record, None, None, None]);
    }

    #[test]
    fn the_record_is_the_hash_tag_of_all_keys() {
        let names = super::of("lib_lock:app:prod:boleto:42");
        let queue = "lib_mutex_queue:{lib_lock:app:prod:boleto:42}";
        let rest = ["", ":w", ":n", ":p"].map(|suffix| format!("{queue}{suffix}"));
        assert_eq!(names[0], "lib_lock:app:prod:boleto:42");
        assert_eq!(names[1..], rest);
    }
}
