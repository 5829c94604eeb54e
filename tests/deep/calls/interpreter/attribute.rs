//! Makes a call through the attribute. Its arguments are fixed at compile time, so each
//! combination needs its own function.

use futures_util::future::BoxFuture;
use lockruntime::{LockManager, distributed_lock};

use super::call::{Failure, Function, Returned};
use super::ms;
use crate::program::{Lock, Mode};

pub(super) fn call<'a>(
    locks: &'a LockManager,
    lock: &'a Lock,
    function: Function,
) -> BoxFuture<'a, Returned> {
    // Each macro adds some arguments to the list, and the last one defines and calls a function.
    // `$lock` is the name of that function's parameter.
    macro_rules! add_once {
        ($lock:ident, $($arguments:tt)*) => {
            if lock.refuses {
                add_max_hold!($lock, once = ms($lock.once.unwrap()), fingerprint = false, on_interrupted = "refuse", allow(effect_in_helper, expiring_mark), $($arguments)*)
            } else if lock.once.is_some() {
                add_max_hold!($lock, once = ms($lock.once.unwrap()), fingerprint = false, on_interrupted = "run", $($arguments)*)
            } else {
                add_max_hold!($lock, $($arguments)*)
            }
        };
    }
    macro_rules! add_max_hold {
        ($lock:ident, $($arguments:tt)*) => {
            if lock.max_hold.is_some() {
                call_annotated!($lock, max_hold = ms($lock.max_hold.unwrap()), $($arguments)*)
            } else {
                call_annotated!($lock, $($arguments)*)
            }
        };
    }
    macro_rules! call_annotated {
        ($lock:ident, $($arguments:tt)*) => {{
            #[distributed_lock(key = "k:<key>", lease = ms($lock.lease), manager = locks, $($arguments)*)]
            async fn annotated(
                locks: &LockManager,
                key: char,
                $lock: &Lock,
                function: Function,
            ) -> Result<Option<usize>, Failure> {
                function.await.map(Some)
            }
            Box::pin(annotated(locks, lock.keys[0], lock, function))
        }};
    }
    match lock.mode {
        Mode::Queue if lock.wait.is_some() => add_once!(lock, wait = ms(lock.wait.unwrap())),
        Mode::Queue => add_once!(lock, mode = "queue"),
        Mode::Reject => add_once!(lock, mode = "reject"),
        Mode::Skip => add_max_hold!(lock, mode = "skip"),
    }
}
