//! Puts what a release has stored into a server. The script `record` has made the files in `stored/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use lockruntime::schema::{MIGRATIONS, WITHIN};
use serde::Deserialize;
use serde_json::Value;
use tests::server::Settings;
use tests::{RedisServer, wire};

use crate::storage::{Database, Storage};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/stored");

/// The data of a release.
pub(crate) struct Recording {
    /// For messages.
    pub(crate) name: String,
    pub(crate) storage: Storage,
    /// The release's answer to each command.
    pub(crate) answers: BTreeMap<String, Value>,
}

/// A Redis key, as `record` found it.
#[derive(Deserialize)]
struct Entry {
    key: String,
    kind: String,
    /// The server's time in milliseconds.
    at: u64,
    ttl: u64,
    /// A string, or the fields and values of a hash, or the members and scores of a sorted set.
    content: Vec<String>,
}

/// A row in PostgreSQL, as `record` found it.
#[derive(Deserialize)]
struct Row {
    table: String,
    /// The server's time in microseconds.
    at: u64,
    row: Value,
}

impl Row {
    fn is_migration(&self) -> bool {
        self.table == "migrations"
    }
}

impl Recording {
    /// All recordings: those of Redis, and then those of PostgreSQL.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let in_redis = find_folders("").map(|release| Self::in_redis(&release));
        in_redis.chain(Self::in_postgres())
    }

    /// The recordings that have this command.
    pub(crate) fn with(command: &str) -> impl Iterator<Item = Self> {
        let has_command =
            move |folder: &String| read(folder, "commands").lines().any(|it| it == command);
        let in_redis = find_folders("").filter(has_command);
        let in_postgres = find_folders("/postgres").filter(has_command);
        let in_redis = in_redis.map(|release| Self::in_redis(&release));
        in_redis.chain(in_postgres.flat_map(Self::upgrade))
    }

    pub(crate) fn in_redis(release: &str) -> Self {
        let server = RedisServer::with(Settings::default().durable().undeclared());
        restore_keys(&server, &read(release, "keys.jsonl"));
        // This is the upgrade step for a server on which 0.5.0 hasn't paid.
        if server.raw().left(&wire::declaration()).is_none() {
            tests::lockctl::init(&server.url());
        }
        Self::new(release, "", Storage::new(Some(server), None))
    }

    /// Each release's rows, with today's migrations on top.
    pub(crate) fn in_postgres() -> impl Iterator<Item = Self> {
        find_folders("/postgres").flat_map(Self::upgrade)
    }

    /// With the optional migration 6, and without it unless the recording has it.
    fn upgrade(folder: String) -> impl Iterator<Item = Self> {
        let rows = read(&folder, "rows.jsonl");
        let recorded = parse_rows(&rows).filter(Row::is_migration).count();
        (recorded.max(5)..=MIGRATIONS.len()).map(move |last| {
            let database = restore_rows(&rows);
            database.upgrade(last);
            let state = format!(", upgraded to {last}");
            Self::new(&folder, &state, Storage::new(None, Some(database)))
        })
    }

    /// A database that only has a released `within.sql`: as it is, after today's file, and
    /// after today's migrations.
    pub(crate) fn with_only_within_sql() -> impl Iterator<Item = Self> {
        find_folders("/within").flat_map(|folder| Self::with_each_upgrade(&folder))
    }

    fn with_each_upgrade(folder: &str) -> [Self; 3] {
        let upgrades = [
            ("", Vec::new()),
            (", with today's file", vec![WITHIN]),
            (", migrated", MIGRATIONS.iter().map(|it| it.sql).collect()),
        ];
        upgrades.map(|(state, scripts)| {
            let database = Database::with_schema([&*read(folder, "within.sql")]);
            let rows: Vec<Row> = parse_rows(&read(folder, "rows.jsonl")).collect();
            insert_rows(&database, &rows);
            for script in scripts {
                database.sql().run(script);
            }
            Self::new(folder, state, Storage::without_backend(database))
        })
    }

    fn new(folder: &str, state: &str, storage: Storage) -> Self {
        let (commands, answers) = (read(folder, "commands"), read(folder, "answers.jsonl"));
        assert_eq!(commands.lines().count(), answers.lines().count());
        let answers = (answers.lines()).map(|line| serde_json::from_str(line).expect("JSON"));
        Self {
            name: format!("{folder}{state}"),
            storage,
            answers: commands.lines().map(str::to_owned).zip(answers).collect(),
        }
    }

    /// Ends the lease of the dead process that holds this key, and its presence in the queue.
    pub(crate) fn end_lease(&self, key: &str) {
        if let Some(redis) = &self.storage.redis {
            redis.raw().run::<()>(&["DEL", &wire::record(key)]);
        } else if let Some(database) = &self.storage.database {
            for table in ["holders", "presence"] {
                database.sql().run(&format!(
                    "UPDATE lockruntime.{table} SET until = lockruntime.clock() WHERE id = sha256('lib_lock:tests:kit:{key}')"
                ));
            }
        }
    }
}

/// Returns `COMMIT` and this suffix for each recording that has such a folder, sorted by name.
fn find_folders(suffix: &str) -> impl Iterator<Item = String> {
    let mut folders: Vec<String> = fs::read_dir(STORED)
        .expect("the folder of the recordings")
        .map(|entry| entry.expect("a recording").file_name())
        .map(|release| format!("{}{suffix}", release.display()))
        .filter(|folder| Path::new(STORED).join(folder).is_dir())
        .collect();
    assert!(!folders.is_empty(), "there is no stored/COMMIT{suffix}");
    folders.sort();
    folders.into_iter()
}

fn read(folder: &str, name: &str) -> String {
    fs::read_to_string(format!("{STORED}/{folder}/{name}")).expect("a recorded release")
}

fn restore_keys(server: &RedisServer, keys: &str) {
    let raw = server.raw();
    let now = u64::try_from(raw.time().as_millis()).expect("a time");
    for line in keys.lines() {
        let entry: Entry = serde_json::from_str(line).expect("JSON");
        let key = &*entry.key;
        for part in entry.content.chunks(2) {
            match (&*entry.kind, part) {
                ("string", [value]) => raw.run::<()>(&["SET", key, value]),
                ("hash", [field, value]) => raw.run(&["HSET", key, field, value]),
                // the queue's scores only give the order
                ("zset", [member, score]) if key.ends_with('}') => {
                    raw.run(&["ZADD", key, score, member])
                }
                // All other scores say when something ends: a lease, a mark, a waiter's presence. Those times go on from now.
                ("zset", [member, end]) => {
                    let end = end.parse::<u64>().expect("a time") + now - entry.at;
                    raw.run(&["ZADD", key, &end.to_string(), member])
                }
                _ => panic!("{line}"),
            }
        }
        // the queue's few seconds could pass before a busy machine looks at it
        raw.run::<()>(&["PEXPIRE", key, &entry.ttl.max(600_000).to_string()]);
    }
}

fn parse_rows(lines: &str) -> impl Iterator<Item = Row> {
    lines
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
}

/// Creates a database with the recorded migrations and rows. All times go on from now.
fn restore_rows(lines: &str) -> Database {
    let (migrations, rows): (Vec<Row>, _) = parse_rows(lines).partition(Row::is_migration);
    let database = Database::at(migrations.len());
    let age = insert_rows(&database, &rows);
    // the queue's few seconds could pass before a busy machine looks at it
    database.sql().run(&format!(
        "SET search_path = lockruntime;
         UPDATE locks SET expires = expires + {age};
         UPDATE holders SET until = until + {age};
         UPDATE presence SET until = until + {age} + 600000000;
         UPDATE results SET until = until + {age}, expires = expires + {age};
         UPDATE marks SET expires = expires + {age}"
    ));
    if migrations.len() >= 5 {
        let shift = format!("UPDATE lockruntime.locks SET crowd_until = crowd_until + {age}");
        database.sql().run(&shift);
    }
    database
}

/// Returns the age of the rows in microseconds, by which it has moved the times in `commits`.
fn insert_rows(database: &Database, rows: &[Row]) -> i64 {
    let mut sql = database.sql();
    for Row { table, row, .. } in rows {
        sql.run(&format!(
            "INSERT INTO lockruntime.{table} SELECT * FROM json_populate_record(NULL::lockruntime.{table}, $row${row}$row$)"
        ));
    }
    let age = sql.value::<i64>(&format!(
        "SELECT (extract(epoch FROM now()) * 1000000)::bigint - {}",
        rows.first().expect("rows").at
    ));
    sql.run(&format!(
        "UPDATE lockruntime.commits SET expires = expires + {age} * interval '1 microsecond',
             result_until = result_until + {age} * interval '1 microsecond'"
    ));
    // A claim names its transaction, and this server counts transactions from the start. None of the test's may get that number.
    let last_claim = sql.value::<i64>(
        "SELECT coalesce(max(substring(encode(result, 'escape') FROM '^claim-([0-9]+)-')::bigint), 0) FROM lockruntime.commits",
    );
    while sql.value::<i64>("SELECT txid_current()") <= last_claim {}
    age
}
