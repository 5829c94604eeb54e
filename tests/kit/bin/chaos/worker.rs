//! A worker: a process whose tasks call annotated functions again and again, and record what happens.

use std::cell::Cell;
use std::io::BufRead;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{self, BoxFuture, FutureExt};
use lockruntime::{HeldLock, LockError, LockManager, distributed_lock};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use tests::chaos::journal::{CallOptions, Journal, Share, What};
use tests::chaos::plan::MILD_LEASE;
use tests::chaos::{LONG_POLL, key, nanos, now, thread_time};
use tests::register::Witness;
use tests::timing;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The settings of a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(crate) url: String,
    pub(crate) register: String,
    pub(crate) journal: PathBuf,
    /// `<worker>.<generation>`
    pub(crate) process: String,
    pub(crate) seed: u64,
    pub(crate) tasks: u64,
    pub(crate) locked: bool,
    pub(crate) mild: bool,
}

const KEYS: u64 = 3;
/// The key for readers and writers.
const READ: u64 = KEYS + 1;
/// The key with permits.
const COUNTED: u64 = KEYS + 2;
const PERMITS: u32 = 2;

pub(crate) fn main(setup: &str) {
    let setup: Setup =
        serde_json::from_str(setup).expect("the setup is JSON, as the driver writes it");
    // functions panic on purpose
    std::panic::set_hook(Box::new(|panic| {
        let text = panic.to_string();
        if !text.contains(MEANT) {
            crate::complain(&text);
        }
    }));
    let (stop, stopped) = watch::channel(false);
    std::thread::spawn(move || {
        // the run ends with standard input
        let mut line = String::new();
        drop(std::io::stdin().lock().read_line(&mut line));
        stop.send_replace(true);
    });
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be made");
    runtime.block_on(work(setup, stopped));
    runtime.shutdown_background();
}

fn manager_of(setup: &Setup) -> LockManager {
    crate::rotation::manager_builder(&setup.journal, setup.seed)
        .url(&tests::server::named(&setup.url))
        .heartbeat(timing::heartbeat())
        .presence_timeout(timing::presence())
        .claim_timeout(timing::presence())
        .build()
        .expect("the URL is the kit's")
}

async fn work(setup: Setup, stopped: watch::Receiver<bool>) {
    let manager = manager_of(&setup);
    manager
        .clone()
        .install()
        .expect("it is the first of this process");
    let shared = Arc::new(Shared {
        journal: Journal::open(&setup.journal),
        witness: Witness::connect(&setup.register).await,
        process: setup.process.clone(),
        locked: setup.locked,
        mild: setup.mild,
        shares: manager.capabilities().shares,
        count: AtomicU64::new(0),
    });
    watch_for_stalls(&setup.journal);
    // a manager that has never reached its storage gives up at once, so its calls would fail for as long as it takes to connect
    let first = format!("chaos-first:{}", setup.process);
    while !*stopped.borrow() && bystander(&first, 0).await.is_err() {
        timing::pass(timing::heartbeat()).await;
    }
    let mut tasks = JoinSet::new();
    for task in 0..setup.tasks {
        let (shared, stopped) = (Arc::clone(&shared), stopped.clone());
        let mut random = StdRng::seed_from_u64(setup.seed.wrapping_add(task));
        tasks.spawn(async move {
            while !*stopped.borrow() {
                let think = random.random_range(0..60);
                timing::pass(timing::millis(think)).await;
                shared.call(&mut random).await;
            }
        });
    }
    // Payments have short leases of their own.
    if setup.locked && !setup.mild && manager.capabilities().once {
        let own = setup.clone();
        tasks.spawn(crate::payer::pay(setup, move || manager_of(&own), stopped));
    }
    tasks.join_all().await;
    manager.shutdown(timing::timeout()).await;
}

/// Records when this process hardly ran, because pauses on a busy machine excuse some failures.
fn watch_for_stalls(journal: &Path) {
    let journal = Journal::open(journal);
    std::thread::spawn(move || {
        let mut last = now();
        loop {
            timing::block(Duration::from_millis(10));
            let this = now();
            if this - last > 60_000_000 {
                journal.note_at(this, "-", What::Stall { from: last });
            }
            last = this;
        }
    });
}

/// The shared state of all calls.
struct Shared {
    journal: Journal,
    witness: Witness,
    process: String,
    locked: bool,
    mild: bool,
    /// Whether the storage supports shared locks.
    shares: bool,
    count: AtomicU64,
}

/// What a function does between its read and its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Plain,
    Early,
    Panic,
    Cancel,
    Blocking,
}

pub(crate) const MEANT: &str = "this panic is part of the run";

/// The error of a function that returns early, or of a call without a lock.
#[derive(Debug)]
enum CallError {
    Early,
    Lock(LockError),
}

impl From<LockError> for CallError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

/// One call with its data.
struct Call {
    shared: Arc<Shared>,
    name: String,
    key: u64,
    share: Share,
    lease: Duration,
    length: Duration,
    behaviour: Behaviour,
}

#[distributed_lock(key = "chaos:<key>", lease = lease, mode = "queue")]
async fn in_turn(key: u64, lease: Duration, call: Call) -> Result<(), CallError> {
    call.body(lockruntime::current()).await
}

#[distributed_lock(key = "chaos:<key>", lease = lease, mode = "queue", wait = wait)]
async fn in_turn_soon(
    key: u64,
    lease: Duration,
    wait: Duration,
    call: Call,
) -> Result<(), CallError> {
    call.body(lockruntime::current()).await
}

#[distributed_lock(key = "chaos:<key>", lease = lease, mode = "reject")]
async fn or_not_at_all(key: u64, lease: Duration, call: Call) -> Result<(), CallError> {
    call.body(lockruntime::current()).await
}

#[distributed_lock(key = "chaos:<key>", lease = lease, access = "read")]
async fn as_reader(key: u64, lease: Duration, call: Call) -> Result<(), CallError> {
    call.body(lockruntime::current()).await
}

#[distributed_lock(key = "chaos:<key>", lease = lease, access = "write")]
async fn as_writer(key: u64, lease: Duration, call: Call) -> Result<(), CallError> {
    call.body(lockruntime::current()).await
}

#[distributed_lock(key = "chaos:<key>", lease = lease, permits = PERMITS)]
async fn by_permit(key: u64, lease: Duration, call: Call) -> Result<(), CallError> {
    call.body(lockruntime::current()).await
}

#[distributed_lock(key = "<others>:<number>", lease = "1s", mode = "reject")]
async fn bystander(others: &str, number: u8) -> Result<(), LockError> {
    Ok(())
}

/// Starts a call in the midst of three that nobody judges. With one Redis, its first request then goes to the server in a group.
async fn among<T>(others: &str, call: impl Future<Output = T>) -> T {
    let before = future::join(bystander(others, 1), bystander(others, 2));
    let all = future::join(before, bystander(others, 3)).then(|_| future::pending::<T>());
    future::select(pin!(all), pin!(call)).await.factor_first().0
}

/// The key and sharing of a call, chosen at random.
fn aim(random: &mut StdRng, shares: bool) -> (u64, Share) {
    match random.random_range(0..10) {
        0..2 if shares => (READ, Share::Readers),
        2 if shares => (READ, Share::Alone),
        3..5 if shares => (COUNTED, Share::Permits(PERMITS as usize)),
        _ => (random.random_range(1..=KEYS), Share::Alone),
    }
}

impl Shared {
    async fn call(self: &Arc<Self>, random: &mut StdRng) {
        let lease = random.random_range(600..=2_000);
        let length = match random.random_range(0..100) {
            // Most functions last until a fault hits them, and some outlast a waiter's presence.
            0..80 if self.mild => random.random_range(10..50),
            _ if self.mild => random.random_range(500..800),
            0..80 => random.random_range(0..25),
            80..93 => lease * random.random_range(10..70) / 100,
            _ => lease * random.random_range(100..200) / 100,
        };
        let behaviour = match random.random_range(0..100) {
            0..50 => Behaviour::Plain,
            50..57 => Behaviour::Early,
            57..63 => Behaviour::Panic,
            63..88 => Behaviour::Cancel,
            _ => Behaviour::Blocking,
        };
        let api_choice = random.random_range(0..10);
        let timeout = timing::millis(random.random_range(0..500));
        let name = format!("c{}", self.count.fetch_add(1, Ordering::Relaxed));
        let (aim, share) = aim(random, self.shares);
        let soon = aim <= KEYS && (5..8).contains(&api_choice);
        let wait = soon.then(|| timing::millis(1_500));
        let call = Call {
            shared: Arc::clone(self),
            name: name.clone(),
            key: aim,
            share,
            lease: if self.mild {
                MILD_LEASE
            } else {
                timing::millis(lease)
            },
            length: timing::millis(length),
            behaviour,
        };
        self.journal.note(
            &name,
            What::Want(CallOptions {
                key: key(call.key),
                queues: api_choice < 8 || aim > KEYS,
                share,
                lease: millis(call.lease),
                tries_for: millis(wait.unwrap_or(call.lease)),
                body: format!("{behaviour:?}").to_lowercase(),
            }),
        );
        let locked = self.locked;
        let in_crowd = locked && random.random_ratio(1, 4);
        let others = format!("chaos-crowd:{}-{name}", self.process);
        let own = async move {
            let (key, lease) = (call.key, call.lease);
            match api_choice {
                _ if !locked => call.body(None).await,
                _ if share == Share::Readers => as_reader(key, lease, call).await,
                _ if key == READ => as_writer(key, lease, call).await,
                _ if key == COUNTED => by_permit(key, lease, call).await,
                0..8 => match wait {
                    Some(wait) => in_turn_soon(key, lease, wait, call).await,
                    None => in_turn(key, lease, call).await,
                },
                _ => or_not_at_all(key, lease, call).await,
            }
        };
        let mut running = tokio::spawn(timed(async move {
            if in_crowd {
                among(&others, own).await
            } else {
                own.await
            }
        }));
        let in_time = if behaviour == Behaviour::Cancel {
            tokio::time::timeout(timeout, &mut running).await.ok()
        } else {
            None
        };
        let joined = match in_time {
            Some(joined) => joined,
            None => {
                if behaviour == Behaviour::Cancel {
                    running.abort();
                }
                running.await
            }
        };
        let how = match joined {
            Ok(Ok(())) => "ok".to_owned(),
            Ok(Err(CallError::Early)) => "early".to_owned(),
            Ok(Err(CallError::Lock(error))) => name_of(&error),
            Err(error) if error.is_cancelled() => "cancelled".to_owned(),
            Err(_) => "panicked".to_owned(),
        };
        self.journal.note(&name, What::Left { how });
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The variant's name.
fn name_of(error: &LockError) -> String {
    format!("{error:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}

impl Call {
    async fn body(self, held_lock: Option<HeldLock>) -> Result<(), CallError> {
        let (token, owner) = held_lock.as_ref().map_or_else(
            || (0, format!("{:032x}", rand::random::<u128>())),
            |held_lock| {
                (
                    held_lock.fencing_token().get(),
                    held_lock.owner_token().to_string(),
                )
            },
        );
        let (shared, name) = (Arc::clone(&self.shared), self.name.clone());
        Watched {
            body: Box::pin(self.inner(token, held_lock.clone())),
            shared,
            name,
            deadline: held_lock
                .as_ref()
                .map_or(u64::MAX, |held_lock| nanos(held_lock.remaining()) + now()),
            held_lock,
            begin: Some((token, owner)),
            ended: false,
        }
        .await
    }

    async fn inner(self, token: u64, held_lock: Option<HeldLock>) -> Result<(), CallError> {
        let (witness, key) = (self.shared.witness.clone(), key(self.key));
        let id = format!("{}/{}", self.shared.process, self.name);
        // the store with fencing only works with exclusive locks
        let stores = self.share == Share::Alone;
        let value = if stores {
            match witness.open(&key, token, &id).await {
                Some(value) => value,
                None => return Ok(()),
            }
        } else {
            0
        };
        let until = now() + nanos(self.length);
        let straggles = stores && self.behaviour != Behaviour::Blocking;
        let mut straggler = Straggler(held_lock.filter(|_| straggles).map(|held_lock| {
            let (witness, key, id) = (witness.clone(), key.clone(), id.clone());
            let write = async move {
                timing::pass(self.lease).await;
                witness.put(&key, token, &id, value + 1).await;
            };
            (held_lock, write.boxed())
        }));
        let stay = async {
            while now() < until {
                timing::pass(
                    Duration::from_nanos(until.saturating_sub(now())).min(timing::tick() * 2),
                )
                .await;
            }
            straggler.0 = None;
        };
        match self.behaviour {
            Behaviour::Plain | Behaviour::Cancel => stay.await,
            Behaviour::Early => {
                stay.await;
                return Err(CallError::Early);
            }
            Behaviour::Panic => {
                stay.await;
                panic!("{MEANT}");
            }
            Behaviour::Blocking => {
                let (runtime, length) = (tokio::runtime::Handle::current(), self.length);
                let blocked = tokio::task::spawn_blocking(move || {
                    timing::block(length);
                    // this write isn't stopped if the lock is lost, so the store has to refuse it
                    if stores {
                        runtime.block_on(witness.put(&key, token, &id, value + 1));
                    }
                });
                stay.await;
                blocked.await.expect("the thread doesn't panic");
                return Ok(());
            }
        }
        if stores {
            witness.put(&key, token, &id, value + 1).await;
        }
        Ok(())
    }
}

/// A write that is sent although its function was stopped by a lost lock, like one that the network has held up for a lease. The store has
/// to refuse it if the next holder was there first.
struct Straggler(Option<(HeldLock, BoxFuture<'static, ()>)>);

impl Drop for Straggler {
    fn drop(&mut self) {
        if let Some((_, write)) = self.0.take().filter(|(held_lock, _)| !held_lock.is_held()) {
            drop(tokio::spawn(write));
        }
    }
}

thread_local! {
    /// When the poll of this thread's task began.
    static TASK_POLL: Cell<u64> = const { Cell::new(0) };
}

/// Runs a task, and sets [`TASK_POLL`].
async fn timed<T>(task: impl Future<Output = T>) -> T {
    let mut task = pin!(task);
    future::poll_fn(|context| {
        TASK_POLL.set(now());
        task.as_mut().poll(context)
    })
    .await
}

/// A function whose polls are recorded.
struct Watched<F> {
    body: Pin<Box<F>>,
    shared: Arc<Shared>,
    name: String,
    held_lock: Option<HeldLock>,
    /// The latest known deadline. The clock is read after the rest of the lease, so a pause in between can't make it too early.
    deadline: u64,
    /// The event that the first poll has to record.
    begin: Option<(u64, String)>,
    ended: bool,
}

impl<F: Future> Future for Watched<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // `thread_time` is a system call, where a pause can start. That pause belongs to this poll.
        let from = now();
        let ran = thread_time();
        let left = self
            .held_lock
            .as_ref()
            .map_or(u64::MAX / 2, |held_lock| nanos(held_lock.remaining()));
        // `remaining` is zero for a lost lock, whatever its deadline was
        let late = if left == 0 {
            from.saturating_sub(self.deadline).div_ceil(1_000)
        } else {
            0
        };
        if left > 0 {
            self.deadline = now() + left;
        }
        let lead = (from - TASK_POLL.get()).div_ceil(1_000);
        if let Some((token, owner)) = self.begin.take() {
            self.shared
                .journal
                .note_at(from, &self.name, What::Begin { token, owner });
        }
        self.shared
            .journal
            .note_at(from, &self.name, What::Poll { late, lead });
        let polled = self.body.as_mut().poll(context);
        let to = now();
        // one thread can stand still for too short a time, or too alone, for `watch_for_stalls`
        if to - from > LONG_POLL && thread_time() - ran < LONG_POLL {
            self.shared.journal.note_at(to, &self.name, What::Stood);
        }
        if polled.is_ready() {
            self.ended = true;
            self.shared.journal.note_at(to, &self.name, What::End);
        } else if to - from > LONG_POLL {
            self.shared
                .journal
                .note_at(to, &self.name, What::Long { from });
        }
        polled
    }
}

impl<F> Drop for Watched<F> {
    fn drop(&mut self) {
        if !self.ended {
            self.shared.journal.note(&self.name, What::Cut);
        }
    }
}
