//! The part of a worker that pays boletos with `once`. All workers pay the same boletos at about the same time.
//!
//! It has a manager of its own, which it shuts down and replaces every few seconds, as a deployment does.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lockruntime::{LockError, LockManager, OnInterrupted};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tests::chaos::payments::{Book, KEYS, Step};
use tests::chaos::{nanos, now};
use tests::timing;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::worker::{MEANT, Setup};

const TASKS: u64 = 2;
/// Longer than any call for one boleto, and shorter than what the end of a run accepts as an expiry.
const ONCE: Duration = Duration::from_secs(50 * 60);

/// Pays until the run stops. `manager` makes a new manager.
pub(crate) async fn pay(
    setup: Setup,
    manager: impl Fn() -> LockManager,
    mut stopped: watch::Receiver<bool>,
) {
    let folder = setup.journal.parent().unwrap_or(Path::new("."));
    let book = Arc::new(Book::open(folder, &setup.process));
    let worker = setup
        .process
        .split('.')
        .next()
        .and_then(|it| it.parse().ok());
    let worker = worker.expect("the name of a process begins with its worker");
    let mut random = StdRng::seed_from_u64(!setup.seed);
    while !*stopped.borrow() {
        let locks = manager();
        let (end, ended) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for _ in 0..TASKS {
            let (locks, book, ended) = (locks.clone(), Arc::clone(&book), ended.clone());
            let mut random = StdRng::seed_from_u64(random.random());
            tasks.spawn(async move {
                while !*ended.borrow() {
                    call(&locks, &book, &ended, worker, &mut random).await;
                    timing::pass(timing::millis(random.random_range(0..200))).await;
                }
            });
        }
        let lifetime = timing::millis(random.random_range(1_000..8_000));
        drop(tokio::time::timeout(lifetime, stopped.changed()).await);
        end.send_replace(true);
        book.note(0, Step::Shutdown);
        let budget = match *stopped.borrow() {
            true => timing::timeout(),
            false => timing::millis(random.random_range(0..300)),
        };
        locks.shutdown(budget).await;
        tasks.join_all().await;
    }
}

/// How a function ends if nothing stops it.
#[derive(Clone, Copy)]
enum Ending {
    Pays,
    Declines,
    Panics,
}

/// The plan of one call.
#[derive(Clone, Copy)]
struct Payment {
    boleto: u64,
    worker: usize,
    called: u64,
    refuses: bool,
    lease: Duration,
    min_hold: Option<Duration>,
    max_hold: Option<Duration>,
    length: Duration,
    /// The function does its work in nested calls, for its own key and for another one.
    nests: bool,
    ending: Ending,
}

async fn call(
    locks: &LockManager,
    book: &Arc<Book>,
    ended: &watch::Receiver<bool>,
    worker: usize,
    random: &mut StdRng,
) {
    let mut sometimes = |percent, most| {
        (random.random_range(0..100) < percent)
            .then(|| timing::millis(random.random_range(1..most)))
    };
    let (min_hold, max_hold, cancels_after) =
        (sometimes(15, 200), sometimes(25, 60), sometimes(35, 80));
    let boleto = 1 + now() / nanos(timing::millis(600));
    let payment = Payment {
        boleto,
        worker,
        called: now(),
        refuses: boleto.is_multiple_of(3) || random.random_range(0..5) == 0,
        lease: timing::millis(random.random_range(600..=2_000)),
        min_hold,
        max_hold,
        length: timing::millis(random.random_range(0..120)),
        nests: random.random_range(0..3) == 0,
        ending: match random.random_range(0..10) {
            0..4 => Ending::Pays,
            4..8 => Ending::Declines,
            _ => Ending::Panics,
        },
    };
    let call = payment.call(locks.clone(), Arc::clone(book), ended.clone());
    let mut running = match random.random() {
        true => tokio::spawn(locks.run_to_end(call)),
        false => tokio::spawn(call),
    };
    if tokio::time::timeout(cancels_after.unwrap_or(Duration::MAX), &mut running)
        .await
        .is_err()
    {
        running.abort();
    }
}

impl Payment {
    async fn call(self, locks: LockManager, book: Arc<Book>, ended: watch::Receiver<bool>) {
        let key = format!("{KEYS}{}", self.boleto);
        let mut request = locks
            .lock(lockruntime::raw(&key))
            .lease(self.lease)
            .min_hold(self.min_hold.unwrap_or_default());
        if let Some(most) = self.max_hold {
            request = request.max_hold(most);
        }
        let on_interrupted = match self.refuses {
            true => OnInterrupted::RefuseAfter(lockruntime::EffectStart::AtStartEffect),
            false => OnInterrupted::Run,
        };
        let request = request.once(ONCE).on_interrupted(on_interrupted);
        match request.run(|| self.function(&locks, &key, &book)).await {
            Ok(Ok(done)) if done.replayed => {
                // The judge takes a replay after `Shutdown` for one of the next manager. The borrow holds that step back.
                let has_ended = ended.borrow();
                if !*has_ended {
                    book.note(self.boleto, Step::Replayed { token: done.value });
                }
            }
            Err(LockError::Interrupted { .. }) => book.note(self.boleto, Step::Refused),
            _ => {}
        }
    }

    async fn function(self, locks: &LockManager, key: &str, book: &Book) -> Result<u64, ()> {
        let lock = lockruntime::current().expect("the function runs under its lock");
        let (token, told) = (lock.fencing_token().get(), lock.was_interrupted());
        let Self {
            called, refuses, ..
        } = self;
        book.note(
            self.boleto,
            Step::Begin {
                token,
                called,
                told,
                refuses,
            },
        );
        let work = timing::pass(self.length);
        if self.nests {
            let ledger = format!("{KEYS}ledger:{}", self.boleto % 2);
            let inner = locks
                .lock(lockruntime::raw(&ledger))
                .lease(self.lease)
                .run(|| work);
            match locks
                .lock(lockruntime::raw(key))
                .run(|| inner)
                .await
                .flatten()
            {
                Ok(()) => {}
                // an inner function was interrupted, so this error must leave a mark
                Err(
                    LockError::Lost { .. }
                    | LockError::ShuttingDown { .. }
                    | LockError::HoldCapReached { .. },
                ) => return Err(()),
                Err(_) => return self.decline(token, book),
            }
        } else {
            work.await;
        }
        match self.ending {
            Ending::Pays => {
                let (worker, lease) = (self.worker, nanos(self.lease));
                book.note(
                    self.boleto,
                    Step::Succeeded {
                        token,
                        worker,
                        lease,
                    },
                );
                Ok(token)
            }
            Ending::Declines => self.decline(token, book),
            Ending::Panics => panic!("{MEANT}"),
        }
    }

    fn decline(self, token: u64, book: &Book) -> Result<u64, ()> {
        book.note(self.boleto, Step::Declined { token });
        Err(())
    }
}
