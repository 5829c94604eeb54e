//! Reads results and marks, of one key or of all, and never writes.
//!
//! An export only reads ahead as far as its receiver has room, so its memory doesn't grow with the number
//! of results. A large result is first only measured, and then read in a batch that fits.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use redis::{Cmd, Value};

use super::scan::{self, Found, Scan};
use super::server_info;
use crate::backend::export::{Content, Entry, Export, Exported, Scope, Server, split_by_size};
use crate::backend::redis::connect::Connection;
use crate::backend::redis::script::Script;
use crate::backend::redis::{CONNECT_LIMIT, RedisShared, info, keys, label, reply, script_texts};
use crate::backend::{BackendError, Listing, MarkLabel};
use crate::health::Finding;
use crate::os::clock;
use crate::stored::LARGE_RESULT;

/// How many keys are collected before they are read.
const PAGE_SIZE: usize = 1_000;
/// How many keys are read at the same time.
const CONCURRENT_READS: usize = 128;

/// The reply of `export.lua`.
enum Read {
    /// `has_two_names`: the key has a result and marks, so a scan finds it twice.
    Entry {
        entry: Entry,
        has_two_names: bool,
    },
    TooLarge {
        record: String,
        size: usize,
    },
    Gone,
}

impl RedisShared {
    pub(crate) async fn describe_servers(&self) -> Result<Vec<Server>, BackendError> {
        let mut servers = Vec::new();
        for (address, connection) in self.topology.connections(CONNECT_LIMIT).await? {
            let text = match &connection {
                Ok(connection) => read_info(connection).await,
                Err(error) => Err(error.to_string()),
            };
            let mut is_lone_node = false;
            if self.topology.single().is_some() {
                is_lone_node = is_cluster_node(&*connection?, text.as_deref().ok()).await;
            }
            servers.push(describe(&address, text, is_lone_node));
        }
        Ok(servers)
    }

    pub(crate) async fn read_result(&self, record: String) -> Result<Option<Entry>, BackendError> {
        let script = Script::new(script_texts::EXPORT);
        let listing = Listing::new("", "*");
        let mut room = LARGE_RESULT;
        loop {
            let _room = if room > LARGE_RESULT {
                self.reserve_room(room).await
            } else {
                None
            };
            let read = self.read_entry(&script, &listing, Scope::Results, record.clone(), room);
            match read.await? {
                Read::Entry { entry, .. } => return Ok(Some(entry)),
                Read::Gone => return Ok(None),
                Read::TooLarge { size, .. } => room = size,
            }
        }
    }

    pub(crate) async fn export_results(&self, export: &Export) -> Result<Exported, BackendError> {
        // Few services need this script, so managers don't hash it when they start.
        let script = &Script::new(script_texts::EXPORT);
        let scan = |connection: Arc<Connection>| async move {
            self.export_server(&connection, script, export).await?;
            Ok(Found::<()>::new())
        };
        let mut gaps = self.scan_all(scan).await?.gaps;
        // No scan fails for slots that have no master.
        match self.topology.health().await {
            Ok(health) => {
                let findings = health.findings.iter();
                let uncovered = findings.filter(|it| matches!(it, Finding::Uncovered { .. }));
                gaps.extend(uncovered.map(Finding::to_string));
            }
            Err(error) if gaps.is_empty() => return Err(error),
            Err(_) => {}
        }
        Ok(Exported {
            gaps,
            ..Exported::default()
        })
    }

    async fn export_server(
        &self,
        connection: &Connection,
        script: &Script,
        export: &Export,
    ) -> Result<(), BackendError> {
        let Export { listing, scope, .. } = export;
        let start = scan::escaped(&listing.literal_start());
        let has_marks = *scope == Scope::ResultsAndMarks;
        let endings = if has_marks { "[dm]" } else { "d" };
        let pattern = format!("lib_mutex_queue:{{{start}*}}:{endings}");
        let mut scan = Scan::start(connection, pattern).await?;
        let mut sent_once = HashSet::new();
        while !export.pages.is_closed() {
            let mut records = BTreeSet::new();
            while records.len() < PAGE_SIZE
                && let Some(names) = scan.next_page().await?
            {
                let found = names.iter().filter_map(|name| keys::record_of_once(name));
                let listed = found.filter(|record| listing.key_of(record).is_some());
                records.extend(listed.map(str::to_owned));
            }
            if records.is_empty() {
                break;
            }
            let records = records.into_iter().map(|record| (record, LARGE_RESULT));
            let mut batches = vec![records.collect::<Vec<_>>()];
            while let Some(batch) = batches.pop() {
                let reads = stream::iter(batch)
                    .map(|(record, room)| self.read_entry(script, listing, *scope, record, room));
                let reads: Vec<_> = reads.buffered(CONCURRENT_READS).try_collect().await?;
                let mut page = Vec::new();
                let mut large = Vec::new();
                for read in reads {
                    match read {
                        Read::Entry {
                            entry,
                            has_two_names,
                        } => {
                            if !(has_marks && has_two_names) || sent_once.insert(entry.key.clone())
                            {
                                page.push(entry);
                            }
                        }
                        Read::TooLarge { record, size } => large.push((record, size)),
                        Read::Gone => {}
                    }
                }
                if export.pages.send(page).await.is_err() {
                    return Ok(());
                }
                batches.extend(split_by_size(large, |(_, size)| *size));
            }
        }
        Ok(())
    }

    /// Reads one key, and its result only if that has at most `room` bytes.
    async fn read_entry(
        &self,
        script: &Script,
        listing: &Listing,
        scope: Scope,
        record: String,
        room: usize,
    ) -> Result<Read, BackendError> {
        let (room, extent) = scope
            .byte_limit()
            .map_or((room, ""), |limit| (limit, "start"));
        let mut route = self.query_route(&record);
        route.large_result = room as u64;
        let write = |_: &Connection, command: &mut Cmd| {
            keys::write_with(&record, keys::ALONE, true, command);
            command.arg(room).arg(extent);
        };
        let called = self.call(&mut route, script, keys::ALONE + keys::ONCE, write);
        let (connection, value) = called.await.map_err(|no| no.error)?;
        let read = parse_reply(listing, &record, &value);
        read.ok_or_else(|| connection.unreadable_reply())
    }
}

fn parse_reply(listing: &Listing, record: &str, value: &Value) -> Option<Read> {
    let (word, rest) = reply::sequence(value)?.split_first()?;
    let mut label = MarkLabel::default();
    let (content, left, attempts) = match (reply::text(word)?, rest) {
        ("RESULT", [left, attempts, Value::BulkString(text)]) => {
            (Content::Stored(text.as_slice().into()), left, attempts)
        }
        ("MARK", [left, attempts, start, header]) => {
            label.started = label::read_start(start);
            label.header = label::read_header(header);
            (Content::Mark, left, attempts)
        }
        ("ENDLESS", [Value::BulkString(text)]) => {
            let content = Content::WithoutTtl(text.as_slice().into());
            (content, &Value::Int(0), &Value::Int(0))
        }
        ("FOREIGN", []) => (Content::Foreign, &Value::Int(0), &Value::Int(0)),
        ("LARGE", [size]) => {
            let record = record.to_owned();
            let size = usize::try_from(reply::number(size)?).ok()?;
            return Some(Read::TooLarge { record, size });
        }
        ("NONE", []) => return Some(Read::Gone),
        _ => return None,
    };
    let attempts = reply::number(attempts)?;
    Some(Read::Entry {
        has_two_names: attempts > 0 && matches!(content, Content::Stored(_)),
        entry: Entry {
            key: record.strip_prefix(&*listing.prefix)?.to_owned(),
            content,
            label,
            is_running: attempts == 2,
            ends: clock::now() + Duration::from_millis(reply::number(left)?),
        },
    })
}

async fn read_info(connection: &Connection) -> Result<String, String> {
    // Such a proxy closes the connection at a command without a key.
    if connection.has_strict_proxy().await != Some(false) {
        return Err("a second connection got no reply to INFO".to_owned());
    }
    server_info::read_info(connection).await
}

/// A user who may not call `INFO` learns this from `HELLO`, which needs no permission.
async fn is_cluster_node(connection: &Connection, info: Option<&str>) -> bool {
    if let Some(enabled) = info.and_then(|text| info::field(text, "cluster_enabled")) {
        return enabled == "1";
    }
    if connection.has_strict_proxy().await != Some(false) {
        return false;
    }
    let hello = redis::cmd("HELLO");
    let Some(Ok(greeting)) = connection
        .within(CONNECT_LIMIT, connection.send(&hello))
        .await
    else {
        return false;
    };
    let is_cluster_mode =
        |(name, value)| reply::text(name) == Some("mode") && reply::text(value) == Some("cluster");
    greeting
        .as_map_iter()
        .is_some_and(|mut fields| fields.any(is_cluster_mode))
}

/// Describes a server by its reply to `INFO`, or by the reason why there is none.
fn describe(address: &str, text: Result<String, String>, is_lone_node: bool) -> Server {
    let is_about_eviction = |finding: &Finding| {
        matches!(finding, Finding::Evicts { .. })
            || matches!(finding, Finding::NotChecked { what, .. } if what == info::MEMORY)
    };
    let eviction = match &text {
        Ok(text) => {
            let mut findings = info::read(text).findings.into_iter();
            findings.find(is_about_eviction)
        }
        Err(reason) => Some(Finding::not_checked(info::MEMORY, reason)),
    };
    let text = text.unwrap_or_default();
    let field = |name| info::field(&text, name).filter(|value| !value.is_empty());
    Server {
        address: address.to_owned(),
        run_id: field("run_id").map(str::to_owned),
        is_replica: field("role").is_some_and(|role| role != "master"),
        is_lone_node,
        has_evicted: field("evicted_keys").is_some_and(|count| count != "0"),
        eviction,
    }
}
