//! Observes the locks' server, and records the order in which calls arrive.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tests::chaos::evidence::Fault;
use tests::chaos::plan::Kind;
use tests::chaos::stalls::{self, Look};
use tests::chaos::{nanos, now};
use tests::server::{Raw, Seen, follow};
use tests::{RedisServer, timing, wire};

use crate::nemesis::Record;
use crate::stage::Stage;

/// How long a failover may take, from the last write of the old master on.
const ELECTION: Duration = Duration::from_secs(5);

/// Calls `look` until the run stops, and records each stall that it finds.
fn record_stalls(mut look: Look, mut file: &File, stopped: &AtomicBool) {
    while !stopped.load(Ordering::Relaxed) {
        if let Some((from, to)) = look() {
            // with one write, because several threads write to this file
            file.write_all(format!("{from} {to}\n").as_bytes())
                .expect("the disk is not full");
        }
    }
}

/// Records every failover, planned or not. It lasts until the old master is a replica: a client that misses the announcement still writes
/// there.
fn watch_failovers(
    servers: &[String],
    sentinels: &[String],
    record: &Record,
    stopped: &AtomicBool,
) {
    let epoch = |address: &String| {
        let reply = Raw::try_connect(address)?.attempt(&["SENTINEL", "MASTERS"]);
        let masters: Vec<HashMap<String, String>> = reply.ok()?;
        masters.first()?.get("config-epoch")?.parse().ok()
    };
    let may_be_master = |address: &&String| {
        let info =
            Raw::try_connect(address).and_then(|raw| raw.attempt(&["INFO", "replication"]).ok());
        info.is_none_or(|info: String| info.contains("role:master"))
    };
    let end = |from| {
        record.write(&Fault {
            from,
            to: now(),
            kind: Kind::Failover,
            worker: None,
        });
    };
    let (mut known, mut began): (Option<u64>, Option<u64>) = (None, None);
    while !stopped.load(Ordering::Relaxed) {
        let newest = sentinels.iter().filter_map(epoch).max();
        if known.is_some() && newest > known {
            began.get_or_insert(now() - nanos(ELECTION));
        }
        known = known.max(newest);
        if let Some(from) = began.take_if(|_| servers.iter().filter(may_be_master).count() == 1) {
            end(from);
        }
        timing::block(Duration::from_millis(50));
    }
    began.into_iter().for_each(end);
}

/// Observes the servers until stopped. It reconnects after each restart.
pub(crate) struct Observer {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Observer {
    /// Starts to record the commands of one server, and the response times of all.
    pub(crate) fn start(stage: &dyn Stage, folder: &Path, record: Arc<Record>) -> Self {
        let create = |name| File::create(folder.join(name)).expect("the run's folder is writable");
        let (mut file, mut grants) = (create("arrivals.txt"), create("grants.txt"));
        let stop = Arc::new(AtomicBool::new(false));
        let watch = |look, file| {
            let (file, stopped) = (Arc::clone(file), Arc::clone(&stop));
            std::thread::spawn(move || record_stalls(look, &file, &stopped))
        };
        let [slow, starved] = ["stalls.txt", "starved.txt"].map(|name| Arc::new(create(name)));
        let pings = stage.servers().map(|server| stalls::ping(server.address()));
        let looks = pings.chain(stage.probes()).map(stalls::slow_replies);
        let mut threads: Vec<_> = looks.map(|look| watch(look, &slow)).collect();
        threads.push(watch(stalls::starved_threads(), &starved));
        let Some((watched, clock)) = stage.watched() else {
            return Self { stop, threads };
        };
        let (address, stopped) = (watched.address(), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let mut known = HashSet::new();
            let mut waiting: HashMap<String, u32> = HashMap::new();
            while !stopped.load(Ordering::Relaxed) {
                // the server may be down; this call ends with the connection
                let _ended = follow(
                    &address,
                    timing::moment(),
                    || stopped.load(Ordering::Relaxed),
                    |seen: &Seen| {
                        waiting.extend(wire::queues(seen));
                        for (key, ticket) in wire::arrivals(std::slice::from_ref(seen)) {
                            if wire::is_grant(seen)
                                && let Some(process) = waiting.remove(&ticket)
                            {
                                writeln!(
                                    grants,
                                    "{} {key} {process} {ticket} {}",
                                    clock.boot_time(seen.micros),
                                    known.len()
                                )
                                .expect("the disk is not full");
                            }
                            if known.insert(ticket.clone()) {
                                writeln!(file, "{} {key} {ticket}", now())
                                    .expect("the disk is not full");
                            }
                        }
                    },
                );
                timing::block(Duration::from_millis(2));
            }
        });
        threads.push(thread);
        let sentinels: Vec<_> = (stage.sentinels().iter())
            .map(RedisServer::address)
            .collect();
        if !sentinels.is_empty() {
            let servers = stage.servers().map(RedisServer::address);
            let servers: Vec<_> = servers.filter(|it| !sentinels.contains(it)).collect();
            let stopped = Arc::clone(&stop);
            threads.push(std::thread::spawn(move || {
                watch_failovers(&servers, &sentinels, &record, &stopped);
            }));
        }
        Self { stop, threads }
    }

    pub(crate) fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("the observer doesn't panic");
        }
    }
}
