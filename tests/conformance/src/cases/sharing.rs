//! Permits, readers and writers: who shares a lock, who waits, and in which order.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockruntime::{LockError, LockGuard, LockManager, LockRequest, Sharing};
use tokio::task::{JoinHandle, JoinSet};

use super::whole_lease::check_each_way;
use super::{Log, Scene};
use crate::timing;

type Outcome = Result<LockGuard, LockError>;

fn as_reader(request: LockRequest<'_>) -> LockRequest<'_> {
    request.read()
}

fn as_writer(request: LockRequest<'_>) -> LockRequest<'_> {
    request.write()
}

fn alone(request: LockRequest<'_>) -> LockRequest<'_> {
    request
}

fn by_permit(request: LockRequest<'_>) -> LockRequest<'_> {
    request.permits(2)
}

type Configure = fn(LockRequest<'_>) -> LockRequest<'_>;

impl Scene {
    /// Starts a call that waits for the lock at position `rank`.
    async fn waits(
        &self,
        manager: &LockManager,
        configure: Configure,
        rank: usize,
    ) -> JoinHandle<Outcome> {
        let waiter = tokio::spawn({
            let (manager, key) = (manager.clone(), self.key.clone());
            async move {
                configure(manager.lock(lockruntime::raw(&key)))
                    .acquire()
                    .await
            }
        });
        self.until_waiting(rank).await;
        waiter
    }

    async fn refused(&self, manager: &LockManager, configure: Configure) {
        let refused = configure(manager.lock(lockruntime::raw(&self.key)))
            .try_acquire()
            .await;
        let error = refused.unwrap_err();
        assert!(matches!(error, LockError::Busy { .. }), "{error}");
    }

    async fn taken(&self, manager: &LockManager, configure: Configure) -> LockGuard {
        configure(manager.lock(lockruntime::raw(&self.key)))
            .try_acquire()
            .await
            .unwrap()
    }
}

async fn entered(what: &str, waiter: JoinHandle<Outcome>) -> LockGuard {
    timing::soon(what, waiter).await.unwrap().unwrap()
}

/// Forty calls of two managers with two permits: often two functions run at the same time, but never more. Each has its own token.
pub async fn as_many_functions_run_as_there_are_permits(scene: Scene) {
    let inside = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let tokens = Arc::new(Log::default());
    let mut tasks = JoinSet::new();
    for manager in [scene.manager(), scene.manager()] {
        for _ in 0..4 {
            let (manager, key) = (manager.clone(), scene.key.clone());
            let (inside, most, tokens) = (inside.clone(), most.clone(), tokens.clone());
            tasks.spawn(async move {
                for _ in 0..5 {
                    let body = async || {
                        let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                        most.fetch_max(now, Ordering::SeqCst);
                        let held_lock = lockruntime::current().unwrap();
                        tokens.note(held_lock.fencing_token().to_string());
                        // the first function waits for a second one
                        while most.load(Ordering::SeqCst) < 2 {
                            timing::pass(timing::TICK).await;
                        }
                        timing::pass(timing::millis(2)).await;
                        inside.fetch_sub(1, Ordering::SeqCst);
                    };
                    manager
                        .lock(lockruntime::raw(&key))
                        .permits(2)
                        .run(body)
                        .await
                        .unwrap();
                }
            });
        }
    }
    timing::soon("all are through", tasks.join_all()).await;
    assert_eq!(most.load(Ordering::SeqCst), 2);
    let mut tokens = tokens.all();
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), 40, "each grant has a token of its own");
    scene.end(0).await;
}

/// Waiters get permits in the order of their arrival, and nobody overtakes them.
pub async fn waiters_get_permits_in_order(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let first = scene.taken(&manager, by_permit).await;
    let second = scene.taken(&other, by_permit).await;
    scene.refused(&manager, by_permit).await;
    let mut waiters = Vec::new();
    for rank in 1..=4 {
        let manager = if rank % 2 == 0 { &manager } else { &other };
        waiters.push(scene.waits(manager, by_permit, rank).await);
    }
    let mut holders = vec![first, second];
    let mut last = 0;
    for waiter in waiters {
        holders.remove(0).release().await.unwrap();
        let next = entered("the next one enters", waiter).await;
        assert!(next.fencing_token().get() > last, "in the order of arrival");
        last = next.fencing_token().get();
        scene.refused(&manager, by_permit).await;
        holders.push(next);
    }
    for holder in holders {
        holder.release().await.unwrap();
    }
    scene.end(0).await;
}

/// Readers share the lock, and everybody else is refused. A writer excludes all others, and so does a call without `access`.
pub async fn readers_share_and_a_writer_excludes(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    for writer in [as_writer as Configure, alone] {
        let mut readers = Vec::new();
        for manager in [&manager, &other, &manager] {
            readers.push(scene.taken(manager, as_reader).await);
        }
        scene.refused(&other, writer).await;
        let picture = scene.snapshot(&scene.key).await;
        assert_eq!(
            (picture.held.is_some(), picture.other_holders.len()),
            (true, 2)
        );
        assert_eq!(picture.other_holders[0].sharing, Sharing::Read);
        assert!(picture.other_holders[1].left <= timing::LONG);
        for reader in readers {
            assert!(reader.is_held());
            reader.release().await.unwrap();
        }
        let writer_of = scene.taken(&other, writer).await;
        for configure in [as_reader as Configure, as_writer, alone] {
            scene.refused(&manager, configure).await;
        }
        writer_of.release().await.unwrap();
    }
    scene.end(0).await;
}

/// Later readers don't overtake a waiting writer. Waiting readers all get the lock together, before the next writer.
pub async fn readers_and_writers_do_not_overtake_each_other(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let reader = scene.taken(&manager, as_reader).await;
    let writer = scene.waits(&other, as_writer, 1).await;
    // it could share the lock with the reader, but the writer came first
    scene.refused(&manager, as_reader).await;
    let mut readers = Vec::new();
    for rank in 2..=4 {
        let manager = if rank % 2 == 0 { &manager } else { &other };
        readers.push(scene.waits(manager, as_reader, rank).await);
    }
    let last = scene.waits(&manager, alone, 5).await;
    reader.release().await.unwrap();
    let writer = entered("the writer enters", writer).await;
    scene.until_waiting(4).await;
    writer.release().await.unwrap();
    let mut holders = Vec::new();
    for reader in readers {
        holders.push(entered("all readers enter", reader).await);
    }
    scene.until_waiting(1).await;
    for holder in holders {
        assert!(holder.is_held());
        holder.release().await.unwrap();
    }
    let last = entered("the last writer enters", last).await;
    last.release().await.unwrap();
    scene.end(0).await;
}

/// If a waiting writer is cancelled, the readers behind it get the lock at once.
pub async fn a_writer_that_leaves_lets_the_readers_behind_it_in(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    for writer in [as_writer as Configure, alone] {
        let reader = scene.taken(&manager, as_reader).await;
        let writer = scene.waits(&other, writer, 1).await;
        let next = scene.waits(&manager, as_reader, 2).await;
        writer.abort();
        let start = tokio::time::Instant::now();
        let next = entered("the reader behind it enters", next).await;
        scene.assert_by(start.elapsed(), Duration::ZERO);
        reader.release().await.unwrap();
        next.release().await.unwrap();
    }
    scene.end(0).await;
}

/// All callers of a key must use the same number of permits, or all must be readers and writers. Otherwise they get an error.
pub async fn callers_must_agree_on_how_they_share(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let holder = scene.taken(&manager, by_permit).await;
    let differs = |outcome: Outcome, expected: Sharing| {
        let error = outcome.unwrap_err();
        let LockError::PermitsDiffer {
            requested, present, ..
        } = &error
        else {
            panic!("{error}")
        };
        assert_eq!(
            (*requested, *present),
            (expected, Sharing::Permits(2)),
            "{error}"
        );
        assert!(!error.is_busy() && !error.is_safe_to_retry());
    };
    let request = || other.lock(lockruntime::raw(&scene.key));
    differs(request().permits(3).acquire().await, Sharing::Permits(3));
    differs(
        request().permits(1).try_acquire().await,
        Sharing::Permits(1),
    );
    differs(request().read().acquire().await, Sharing::Read);
    scene.until_waiting(0).await;
    // a caller that arrives during an exclusive lock gets the error when it would get the lock
    let writer = scene.waits(&manager, alone, 1).await;
    let agrees = scene.waits(&manager, by_permit, 2).await;
    holder.release().await.unwrap();
    let writer = entered("the writer enters", writer).await;
    let late = tokio::spawn({
        let (other, key) = (other.clone(), scene.key.clone());
        async move {
            other
                .lock(lockruntime::raw(&key))
                .permits(3)
                .acquire()
                .await
        }
    });
    scene.until_waiting(2).await;
    writer.release().await.unwrap();
    let holder = entered("the one that agrees enters", agrees).await;
    let late = timing::soon("the other call returns", late).await;
    differs(late.unwrap(), Sharing::Permits(3));
    holder.release().await.unwrap();
    let none = request().permits(0).acquire().await.unwrap_err();
    assert!(matches!(none, LockError::InvalidPermits { .. }), "{none}");
    scene.end(0).await;
}

/// Each holder has its own lease, with its own renewals. If one loses it, the others continue.
pub async fn each_holder_has_its_own_lease(scene: Scene) {
    let (manager, (fragile, connection)) = (scene.manager(), scene.fragile());
    let permit = async |manager: &LockManager| {
        let request = manager
            .lock(lockruntime::raw(&scene.key))
            .permits(2)
            .lease(timing::lease());
        request.acquire().await.unwrap()
    };
    let (lives, cut_off) = (permit(&manager).await, permit(&fragile).await);
    scene.refused(&manager, by_permit).await;
    connection.cut();
    timing::soon("the loss is noticed", cut_off.lost()).await;
    // its permit is free when its lease ends, while the other holder is renewed
    let next = timing::soon(
        "a permit comes back",
        manager
            .lock(lockruntime::raw(&scene.key))
            .permits(2)
            .acquire(),
    );
    let next = next.await.unwrap();
    assert!(lives.is_held() && next.is_held() && !cut_off.is_held());
    connection.heal();
    timing::pass(timing::lease() / 2).await;
    assert!(lives.is_held() && next.is_held());
    drop(cut_off);
    next.release().await.unwrap();
    lives.release().await.unwrap();
    scene.end(1).await;
}

/// Each holder has its own `min_hold`, `max_hold` and extension.
pub async fn each_holder_has_its_own_limits(scene: Scene) {
    let manager = scene.manager();
    let least = timing::millis(200);
    let start = tokio::time::Instant::now();
    let short = manager
        .lock(lockruntime::raw(&scene.key))
        .permits(2)
        .min_hold(least);
    short.run(async || {}).await.unwrap();
    let other_holder = manager
        .lock(lockruntime::raw(&scene.key))
        .permits(2)
        .lease(timing::LONG / 2);
    let other_holder = other_holder.try_acquire().await.unwrap();
    other_holder.extend(timing::LONG).await.unwrap();
    assert!(other_holder.remaining() > timing::LONG / 2);
    let next = manager
        .lock(lockruntime::raw(&scene.key))
        .permits(2)
        .acquire()
        .await
        .unwrap();
    scene.assert_at(start.elapsed(), least);
    next.release().await.unwrap();
    other_holder.release().await.unwrap();
    let most = manager
        .lock(lockruntime::raw(&scene.key))
        .read()
        .max_hold(timing::millis(50));
    let ended = most.run(std::future::pending::<()>).await.unwrap_err();
    assert!(matches!(ended, LockError::HoldCapReached { .. }), "{ended}");
    scene.end(0).await;
}

/// A nested reader runs under a writer. A nested writer under a reader would wait for itself, so it gets an error.
pub async fn a_nested_call_gets_no_more_access_than_its_outer_call(scene: Scene) {
    let manager = scene.manager();
    let request = || manager.lock(lockruntime::raw(&scene.key));
    let token = || lockruntime::current().unwrap().fencing_token();
    let nested = async || {
        let outer = token();
        let inner = request().read().run(async || token()).await;
        assert_eq!(inner.unwrap(), outer, "no request, the same grant");
        request().write().run(async || {}).await.unwrap();
        // inside a writer, a nested reader counts as a reader
        let up = async || request().write().run(async || {}).await;
        request().read().run(up).await.unwrap().unwrap_err()
    };
    let error = request().write().run(nested).await.unwrap();
    assert!(matches!(error, LockError::SelfDeadlock { .. }), "{error}");

    let nested = async || {
        request().read().run(async || {}).await.unwrap();
        // nested readers run at the same time
        let both = tokio::sync::Barrier::new(2);
        let reads = || request().read().run(|| both.wait());
        let (one, two) = tokio::join!(reads(), reads());
        assert!(one.is_ok() && two.is_ok());
        (
            request().write().run(async || {}).await.unwrap_err(),
            request().run(async || {}).await.unwrap_err(),
        )
    };
    let (write, plain) = request().read().run(nested).await.unwrap();
    for error in [write, plain] {
        let LockError::SelfDeadlock { held, .. } = &error else {
            panic!("{error}")
        };
        assert_eq!(*held, Sharing::Read);
        assert!(error.to_string().contains("access = \"write\""), "{error}");
    }
    // A nested guard can't share the lock, but it asks for no upgrade.
    let guard = async || request().read().acquire().await.unwrap_err();
    let advice = request().read().run(guard).await.unwrap().to_string();
    assert!(advice.contains("LockRequest::run"), "{advice}");

    let nested = async || {
        request().permits(2).run(async || {}).await.unwrap();
        request().permits(3).run(async || {}).await.unwrap_err()
    };
    let error = request().permits(2).run(nested).await.unwrap();
    assert!(matches!(error, LockError::PermitsDiffer { .. }), "{error}");
    scene.end(0).await;
}

/// Several keys at once, as readers; limits of waits and queues.
pub async fn shared_locks_have_several_keys_waits_and_max_waiters(scene: Scene) {
    let (manager, other) = (scene.manager(), scene.manager());
    let second = format!("{}:2", scene.key);
    let both = || [&scene.key, &second].map(lockruntime::raw);
    let one = manager.lock_all(both()).read().acquire().await.unwrap();
    let two = other.lock_all(both()).read().acquire().await.unwrap();
    let waits = other
        .lock(lockruntime::raw(&second))
        .write()
        .wait(timing::millis(50));
    let error = waits.acquire().await.unwrap_err();
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error}");
    let skips = other
        .lock(lockruntime::raw(&second))
        .write()
        .acquire_or_skip()
        .await;
    assert!(skips.unwrap().is_none());
    let waiter = scene.waits(&other, as_writer, 1).await;
    let full = manager
        .lock(lockruntime::raw(&scene.key))
        .read()
        .max_waiters(1)
        .acquire()
        .await;
    let full = full.unwrap_err();
    assert!(
        matches!(
            full,
            LockError::Busy {
                waiting: Some(1),
                ..
            }
        ),
        "{full}"
    );
    one.release().await.unwrap();
    two.release().await.unwrap();
    entered("the writer enters", waiter)
        .await
        .release()
        .await
        .unwrap();
    scene.end(0).await;
}

pub async fn a_reader_outlasts_a_stall_of_half_its_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        manager
            .lock(lockruntime::raw(stall.key()))
            .read()
            .run(|| stall.outlast())
            .await
    })
    .await;
}

pub async fn a_permit_outlasts_a_stall_of_half_its_lease(scene: Scene) {
    check_each_way(scene, async |manager, stall| {
        let request = manager.lock(lockruntime::raw(stall.key())).permits(2);
        request.run(|| stall.outlast()).await
    })
    .await;
}
