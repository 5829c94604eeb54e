//! Temporaries, locals and every argument are dropped as in the plain function, and all of them before the release.

use std::cell::RefCell;
use std::future::{Future, pending};
use std::rc::Rc;
use std::time::Duration;

use lockruntime::{HeldLock, LockError, distributed_lock};
use tokio::sync::oneshot;

use crate::support::{alone, is_busy};

thread_local! {
    static DROPPED: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
    static HELD_LOCK: RefCell<Option<HeldLock>> = const { RefCell::new(None) };
}

/// Records its drop, and panics if the lock is no longer held then.
struct Noisy(&'static str);

impl Noisy {
    fn touch(&self) -> usize {
        self.0.len()
    }

    /// A temporary of the caller's expression.
    fn temporary(&self) -> Noisy {
        Noisy("temporary")
    }
}

impl Drop for Noisy {
    fn drop(&mut self) {
        DROPPED.with_borrow_mut(|dropped| dropped.push(self.0));
        let released = HELD_LOCK.with_borrow(|held_lock| {
            held_lock
                .as_ref()
                .is_some_and(|held_lock| !held_lock.is_held())
        });
        assert!(
            !released || std::thread::panicking(),
            "{} outlived the lock",
            self.0
        );
    }
}

/// For the body's first line: from here on drops check the lock.
fn entered() {
    HELD_LOCK.set(lockruntime::current());
}

struct Pair {
    left: Noisy,
    right: Noisy,
}

fn pair(left: &'static str, right: &'static str) -> Pair {
    Pair {
        left: Noisy(left),
        right: Noisy(right),
    }
}

type Answer = Result<usize, LockError>;

/// Every function twice, without and with the attribute.
macro_rules! functions {
    ($($(#[$docs:meta])* async fn $name:ident($($arguments:tt)*) $body:block)*) => {
        mod plain {
            use super::*;
            $(pub(super) async fn $name($($arguments)*) -> Answer $body)*
        }
        mod locked {
            use super::*;
            $(#[distributed_lock(key = "a", mode = "reject")]
            pub(super) async fn $name($($arguments)*) -> Answer $body)*
        }
    };
}

functions! {
    async fn used(a: Noisy, b: Noisy) {
        entered();
        let local = Noisy("local");
        let sum = a.touch() + b.touch() + local.touch();
        Ok(sum + Noisy("temporary").touch())
    }

    async fn unused(_a: Noisy, _b: Noisy, _: Noisy) {
        entered();
        let _local = Noisy("local");
        Ok(Noisy("temporary").touch())
    }

    async fn patterns(Pair { left, .. }: Pair, (_, second): (Noisy, Noisy), [first, ..]: [Noisy; 3]) {
        entered();
        Ok(left.temporary().touch() + second.touch() + first.touch())
    }

    async fn borrowing(Pair { ref left, right }: Pair, whole @ Noisy(_): Noisy) {
        entered();
        Ok(left.temporary().touch() + right.touch() + whole.touch())
    }

    /// The pattern copies a field out of a value that has a `Drop` of its own.
    async fn copied(Noisy(name): Noisy, b: Noisy) {
        entered();
        Ok(name.len() + b.touch())
    }

    async fn taken_apart(p: Pair, q: Pair) {
        entered();
        drop(p.left);
        let _moved = q.right;
        Ok(Noisy("temporary").touch())
    }

    async fn early(a: Noisy, b: Noisy) {
        entered();
        if a.touch() == 1 {
            return Ok(b.temporary().touch());
        }
        Ok(0)
    }

    async fn failed(a: Noisy, _b: Noisy) {
        entered();
        let local = Noisy("local");
        let number: usize = a.temporary().0.parse().unwrap_or(7);
        drop(local);
        Ok(number)
    }

    /// A borrow in the last expression: it must end before what it borrows from.
    async fn borrowed_to_the_end(cell: Rc<RefCell<Noisy>>) {
        entered();
        Ok(cell.borrow().touch())
    }

    async fn rebound(mut a: Noisy, b: Noisy) {
        entered();
        a.touch();
        a = b.temporary();
        let b = (a.touch(), b);
        Ok(b.0)
    }
}

impl Pair {
    #[distributed_lock(key = "a")]
    async fn unused(self, _b: Noisy) -> Answer {
        entered();
        Ok(Noisy("temporary").touch())
    }

    #[distributed_lock(key = "a")]
    async fn half_used(self, b: Noisy) -> Answer {
        entered();
        drop(self.left);
        Ok(b.touch())
    }
}

/// What was dropped while the future ran, in order; and whether its body held the lock.
fn dropped_by<T>(future: impl Future<Output = T>) -> (T, Vec<&'static str>, bool) {
    let result = alone(|_| future);
    (result, DROPPED.take(), HELD_LOCK.take().is_some())
}

macro_rules! same_order {
    ($name:ident($($argument:expr),*)) => {
        #[test]
        fn $name() {
            let (expected, order, _) = dropped_by(async { plain::$name($($argument),*).await });
            let (value, locked_order, held) = dropped_by(async { locked::$name($($argument),*).await });
            assert!(held && !order.is_empty());
            assert_eq!(value.unwrap(), expected.unwrap());
            assert_eq!(locked_order, order);
        }
    };
}

same_order!(used(Noisy("a"), Noisy("b")));
same_order!(unused(Noisy("a"), Noisy("b"), Noisy("c")));
same_order!(patterns(
    pair("l", "r"),
    (Noisy("x"), Noisy("y")),
    [Noisy("1"), Noisy("2"), Noisy("3")]
));
same_order!(borrowing(pair("l", "r"), Noisy("whole")));
same_order!(copied(Noisy("a"), Noisy("b")));
same_order!(taken_apart(pair("pl", "pr"), pair("ql", "qr")));
same_order!(early(Noisy("a"), Noisy("b")));
same_order!(failed(Noisy("a"), Noisy("b")));
same_order!(borrowed_to_the_end(Rc::new(RefCell::new(Noisy("a")))));
same_order!(rebound(Noisy("a"), Noisy("b")));

#[test]
fn receivers_are_dropped_before_the_release() {
    let (value, order, held) = dropped_by(async { pair("l", "r").unused(Noisy("b")).await });
    assert_eq!(value.unwrap(), "temporary".len());
    assert!(held);
    assert_eq!(order, ["temporary", "b", "l", "r"]);
    let (_, order, held) = dropped_by(async { pair("l", "r").half_used(Noisy("b")).await });
    assert!(held);
    assert_eq!(order, ["l", "b", "r"]);
}

#[test]
fn the_release_comes_after_the_last_drop() {
    alone(|locks| async move {
        let (entered, inside) = oneshot::channel();
        let (go, gone) = oneshot::channel();
        let rival = async {
            inside.await.unwrap();
            assert!(is_busy(&locks, "held").await);
            go.send(()).unwrap();
        };
        let (value, ()) = tokio::join!(held(Noisy("a"), entered, gone), rival);
        value.unwrap();
        assert!(HELD_LOCK.take().is_some());
        assert_eq!(DROPPED.take(), ["a"]);
        assert!(!is_busy(&locks, "held").await);
    });
}

#[distributed_lock(key = "held")]
async fn held(
    _a: Noisy,
    inside: oneshot::Sender<()>,
    gone: oneshot::Receiver<()>,
) -> Result<(), LockError> {
    self::entered();
    inside.send(()).unwrap();
    gone.await.unwrap();
    Ok(())
}

#[distributed_lock(key = "endless")]
async fn endless(
    _a: Noisy,
    inside: oneshot::Sender<()>,
    _: Noisy,
    b: Noisy,
) -> Result<(), LockError> {
    entered();
    let _local = Noisy("local");
    b.touch();
    inside.send(()).unwrap();
    pending().await
}

#[test]
fn a_cancelled_body_is_dropped_before_the_release() {
    alone(|locks| async move {
        let (entered, inside) = oneshot::channel();
        tokio::select! {
            _ = endless(Noisy("a"), entered, Noisy("c"), Noisy("b")) => panic!("it has no end"),
            entered = inside => entered.unwrap(),
        }
        assert!(HELD_LOCK.take().is_some());
        assert_eq!(DROPPED.take(), ["local", "b", "c", "a"]);
        // released in the background: the next waiter gets it
        let guard = locks.lock("endless").acquire().await.unwrap();
        guard.release().await.unwrap();
    });
}

#[distributed_lock(key = "undone", mode = "queue")]
async fn undo() -> Result<bool, LockError> {
    Ok(lockruntime::current().is_some())
}

/// Undoes something when it is dropped, under the lock of the function that it belongs to.
struct Transaction(Rc<RefCell<Vec<Result<bool, LockError>>>>);

impl Drop for Transaction {
    fn drop(&mut self) {
        // nobody would poll it again
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let std::task::Poll::Ready(undone) = std::pin::pin!(undo()).poll(&mut context) else {
            panic!("it waits for nothing")
        };
        self.0.borrow_mut().push(undone);
    }
}

#[distributed_lock(key = "undone", max_hold = most)]
async fn transact(outer: Transaction, most: Duration, ends: bool) -> Result<(), LockError> {
    let _inner = Transaction(Rc::clone(&outer.0));
    if ends { Ok(()) } else { pending().await }
}

/// A drop that calls a function with the same key runs it under the lock, or learns that the lock is over. It never waits for itself.
#[test]
fn a_locked_call_inside_of_a_drop() {
    alone(|locks| async move {
        let undone = Rc::default();
        let call = |most, ends| transact(Transaction(Rc::clone(&undone)), most, ends);
        let (long, short) = (Duration::from_secs(60), Duration::from_millis(100));
        call(long, true).await.unwrap();
        assert!(matches!(undone.take()[..], [Ok(true), Ok(true)]));
        let cancelled = tokio::time::timeout(short, call(long, false)).await;
        assert!(cancelled.is_err());
        assert!(matches!(undone.take()[..], [Ok(true), Ok(true)]));
        let error = call(short, false).await.unwrap_err();
        assert!(matches!(error, LockError::HoldCapReached { .. }), "{error}");
        let capped = undone.take();
        let is_capped = |undone: &_| matches!(undone, Err(LockError::HoldCapReached { .. }));
        assert!(
            capped.len() == 2 && capped.iter().all(is_capped),
            "{capped:?}"
        );
        let guard = locks.lock("undone").acquire().await.unwrap();
        guard.release().await.unwrap();
    });
}
