//! Causes the planned faults, and records when each of them happened.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tests::chaos::evidence::Fault;
use tests::chaos::now;
use tests::chaos::plan::{Kind, Planned};
use tests::fault::{Close, Firewall, Flow, Lost, Proxy, Request, Trap};
use tests::wire::Verb;
use tests::{Child, timing};

use crate::stage::Stage;
use crate::worker::Setup;

/// The list of faults that happened.
pub(crate) struct Record(Mutex<File>);

impl Record {
    pub(crate) fn create(path: &Path) -> Self {
        Self(Mutex::new(
            File::create(path).expect("the run's folder is writable"),
        ))
    }

    pub(crate) fn write(&self, fault: &Fault) {
        self.0
            .lock()
            .expect("no thread panics while it writes")
            .write_all(fault.line().as_bytes())
            .expect("the disk is not full");
    }
}

/// A worker process and its network.
pub(crate) struct Worker {
    number: usize,
    generation: u64,
    setup: Setup,
    folder: PathBuf,
    /// One proxy for each server.
    proxies: Vec<Proxy>,
    /// Whether locks are only on some of the servers, and can move to others.
    locks_move: bool,
    child: Child,
}

impl Worker {
    pub(crate) fn start(number: usize, stage: &dyn Stage, mut setup: Setup, folder: &Path) -> Self {
        let proxies: Vec<_> = (stage.entrances().iter())
            .map(|entrance| Proxy::before(entrance))
            .collect();
        setup.url = stage.url(&proxies);
        setup.seed = setup
            .seed
            .wrapping_mul(31)
            .wrapping_add(u64::try_from(number).unwrap_or(0) * 1_000_003);
        let mut worker = Self {
            number,
            generation: 0,
            child: launch(&mut setup, folder, number, 0),
            setup,
            folder: folder.to_owned(),
            proxies,
            locks_move: stage.locks_move(),
        };
        worker.generation += 1;
        worker
    }

    /// `kill -9`, with a record of it.
    fn kill(&mut self) {
        self.child.kill();
        let at = now();
        append(
            &self.folder.join("deaths.txt"),
            &format!("{at} {}", self.child.id()),
        );
    }

    fn restart(&mut self) {
        self.child = launch(&mut self.setup, &self.folder, self.number, self.generation);
        self.generation += 1;
    }

    /// Drops all handoff messages from now on.
    pub(crate) fn deafen(&self) {
        self.proxies.iter().for_each(Proxy::drop_messages);
    }

    /// Waits until this worker starts a function, but for a second at most. A lease that is too
    /// short only shows until its first renewal, and a fault at a random time mostly misses that.
    pub(crate) fn wait_for_a_start(&self) {
        // A process that has just been launched has no journal yet.
        let Ok(mut journal) = File::open(&self.setup.journal) else {
            return;
        };
        journal.seek(SeekFrom::End(0)).expect("it is a file");
        let start = Instant::now();
        let mut added = String::new();
        while !added.contains(" begin ") && start.elapsed() < Duration::from_secs(1) {
            timing::block(Duration::from_millis(1));
            journal.read_to_string(&mut added).expect("it is text");
        }
    }

    /// The proxies that a fault affects: all for a third of the faults, and otherwise a random one.
    fn hit(&self, choice: u64) -> Vec<&Proxy> {
        let some = |place: usize| choice.is_multiple_of(3) || (choice >> (8 + place)) & 1 == 1;
        let hit: Vec<_> = (self.proxies.iter().enumerate())
            .filter_map(|(place, proxy)| some(place).then_some(proxy))
            .collect();
        if hit.is_empty() {
            self.proxies.iter().collect()
        } else {
            hit
        }
    }

    /// Stops the worker, and waits for its end. Returns a sentence if it doesn't end.
    pub(crate) fn end(&mut self, limit: Duration) -> Option<String> {
        drop(self.child.pipes().stdin.take());
        let start = Instant::now();
        while self.child.runs() {
            if start.elapsed() > limit {
                self.child.kill();
                return Some(format!(
                    "hung worker {}: not all calls came to an end within {limit:?}",
                    self.number
                ));
            }
            timing::block(Duration::from_millis(5));
        }
        let status = self.child.wait();
        (!status.success()).then(|| format!("worker {} ended with {status}", self.number))
    }
}

fn launch(setup: &mut Setup, folder: &Path, number: usize, generation: u64) -> Child {
    setup.process = format!("{number}.{generation}");
    setup.journal = folder.join(format!("worker-{}.txt", setup.process));
    setup.seed = setup.seed.wrapping_add(1_000 * generation);
    let program = std::env::current_exe().expect("the program knows where it is");
    let mut command = Command::new(program);
    command
        .arg("worker")
        .arg(serde_json::to_string(setup).expect("plain data"));
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    Child::start(command).expect("the program starts itself")
}

/// Causes one fault after the other at its time, and records it. If faults take longer than planned, the last ones are skipped, because the
/// checks after the faults need their time.
pub(crate) fn lane(
    plan: &[Planned],
    (start, until): (Instant, Instant),
    record: &Record,
    mut act: impl FnMut(&Planned) -> Option<(u64, u64)>,
) {
    for planned in plan {
        timing::block((start + planned.at).saturating_duration_since(Instant::now()));
        if Instant::now() > until {
            return;
        }
        if let Some((from, to)) = act(planned) {
            record.write(&Fault {
                from,
                to,
                kind: planned.kind,
                worker: planned.worker,
            });
        }
    }
}

/// The scripts whose requests or replies get lost.
const PREY: [Verb; 5] = [
    Verb::Group,
    Verb::Acquire,
    Verb::Renew,
    Verb::Release,
    Verb::Withdraw,
];

/// Causes a fault of a worker or its network. `None` if it didn't happen.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the plan has no others for workers"
)]
pub(crate) fn disturb(worker: &mut Worker, planned: &Planned) -> Option<(u64, u64)> {
    let hit = worker.hit(planned.choice);
    let each = |act: &dyn Fn(&Proxy)| hit.iter().for_each(|proxy| act(proxy));
    let from = now();
    let stay = || timing::block(planned.length);
    // the delay of each direction, in milliseconds
    let slow = |most: u64| Duration::from_millis(10 + planned.choice % most);
    match planned.kind {
        Kind::WorkerKilled => {
            worker.kill();
            timing::block(planned.length);
            worker.restart();
        }
        Kind::WorkerPausedShort | Kind::WorkerPausedLong => {
            worker.child.stop();
            stay();
            worker.child.resume();
        }
        Kind::Cut => each(&|proxy| proxy.cut(Close::Reset)),
        Kind::Forgotten => {
            each(&|proxy| proxy.forget(Some(Close::Reset)));
            stay();
        }
        Kind::ForgottenSilently => {
            each(&|proxy| proxy.forget(None));
            stay();
        }
        Kind::Refused => {
            each(&|proxy| proxy.refuse());
            stay();
        }
        Kind::BlackHole => {
            each(&|proxy| proxy.black_hole());
            stay();
        }
        Kind::RequestsLost => {
            each(&|proxy| proxy.flow(Flow::Swallow, Flow::Pass));
            stay();
        }
        Kind::RepliesLost => {
            each(&|proxy| proxy.flow(Flow::Pass, Flow::Swallow));
            stay();
        }
        Kind::RequestsLate => {
            each(&|proxy| proxy.flow(Flow::Hold, Flow::Pass));
            stay();
        }
        Kind::RepliesLate => {
            each(&|proxy| proxy.flow(Flow::Pass, Flow::Hold));
            stay();
        }
        Kind::Latency => {
            each(&|proxy| proxy.delay(slow(190)));
            stay();
        }
        Kind::LongRoundTrips => {
            each(&|proxy| proxy.delay(slow(150) + Duration::from_millis(90)));
            stay();
        }
        Kind::SlowThenSilent => {
            each(&|proxy| proxy.delay(slow(60) + Duration::from_millis(20)));
            timing::block(planned.length / 3);
            each(&|proxy| proxy.flow(Flow::Swallow, Flow::Pass));
            timing::block(planned.length * 2 / 3);
        }
        Kind::OneReplyLost | Kind::OneRequestLost => {
            let prey = usize::try_from(planned.choice % PREY.len() as u64)
                .ok()
                .and_then(|n| PREY.get(n));
            let (begin, half) = (Instant::now(), planned.length / 2);
            // if this script isn't called for some time, take any other
            let matches = move |request: &Request| {
                Verb::of(request).as_ref() == prey
                    || (request.is_script() && begin.elapsed() > half)
            };
            // if locks are only on some of the servers, the request may use any proxy
            let proxies = if worker.locks_move {
                worker.proxies.iter().collect()
            } else {
                hit
            };
            let count = if worker.locks_move { proxies.len() } else { 1 };
            let traps: Vec<_> = (proxies.iter().take(count))
                .map(|proxy| {
                    if planned.kind == Kind::OneReplyLost {
                        proxy.swallow_reply(matches, Some(Close::Reset))
                    } else {
                        proxy.swallow_request(matches, Some(Close::Reset))
                    }
                })
                .collect();
            let sprung = || traps.iter().any(Trap::is_sprung);
            let start = Instant::now();
            // during a failover, the worker may have no server to send a script to for several seconds
            while !sprung() && start.elapsed() < timing::timeout() {
                timing::block(Duration::from_millis(1));
            }
            if !sprung() {
                proxies.iter().for_each(|proxy| proxy.heal());
                return None;
            }
        }
        Kind::AnnouncementsLost => {
            each(&|proxy| proxy.drop_messages());
            stay();
        }
        other => unreachable!("{other:?} is no fault of a worker and its proxies"),
    }
    worker.proxies.iter().for_each(Proxy::heal);
    Some((from, now()))
}

/// After a partition, TCP may wait this long until it sends lost packets again.
const SENT_AGAIN: Duration = Duration::from_secs(1);

/// Drops packets between a worker and its proxy. `None` if there is no separate network, which is recorded.
pub(crate) fn partition(
    worker: &Worker,
    firewall: Option<&Firewall>,
    planned: &Planned,
) -> Option<(u64, u64)> {
    let Some(firewall) = firewall else {
        append(&worker.folder.join("skipped.txt"), &planned.kind.name());
        return None;
    };
    let lost = if planned.kind == Kind::PartitionOut {
        Lost::Requests
    } else if planned.kind == Kind::PartitionIn {
        Lost::Replies
    } else {
        Lost::Both
    };
    let from = now();
    for proxy in worker.hit(planned.choice) {
        firewall.drop(proxy.port(), lost);
    }
    timing::block(planned.length);
    firewall.heal();
    timing::block(SENT_AGAIN);
    Some((from, now()))
}

fn append(path: &Path, line: &str) {
    let file = OpenOptions::new().create(true).append(true).open(path);
    writeln!(file.expect("the run's folder is writable"), "{line}").expect("the disk is not full");
}
