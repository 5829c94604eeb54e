//! The types of the attribute's arguments `manager` and `or_else`. They are traits so that the compiler's errors say what to write.

use std::sync::{Arc, LazyLock};

use super::Call;
use crate::error::LockError;
use crate::manager::LockManager;

/// A value for the `manager` argument: a [`LockManager`], which can be behind a reference, an `Arc`
/// or a `LazyLock`.
#[diagnostic::on_unimplemented(
    message = "`manager` must be a `LockManager`, found `{Self}`",
    label = "not a lock manager",
    note = "use a `LockManager`, a reference to one, or an `Arc` of one: `manager = self.locks`"
)]
pub trait AsManager {
    #[doc(hidden)]
    fn choose(&self, call: Call) -> Call;
}

impl AsManager for LockManager {
    fn choose(&self, call: Call) -> Call {
        call.on(self.clone())
    }
}

#[diagnostic::do_not_recommend]
impl<M: AsManager + ?Sized> AsManager for &M {
    fn choose(&self, call: Call) -> Call {
        M::choose(self, call)
    }
}

#[diagnostic::do_not_recommend]
impl<M: AsManager + ?Sized> AsManager for Arc<M> {
    fn choose(&self, call: Call) -> Call {
        M::choose(self, call)
    }
}

#[diagnostic::do_not_recommend]
impl<M: AsManager, F: FnOnce() -> M> AsManager for LazyLock<M, F> {
    fn choose(&self, call: Call) -> Call {
        M::choose(self, call)
    }
}

/// The value of the `or_else` argument: a function that converts a [`LockError`] to the return type
/// `R`.
#[diagnostic::on_unimplemented(
    message = "`or_else` must be a function from `LockError` to the annotated function's return \
               type",
    label = "not a function from `LockError` to `{R}`",
    note = "pass a function, as in `or_else = busy` with `fn busy(error: LockError) -> {R}`, or a \
            closure, as in `|error| …`"
)]
pub trait OrElse<R> {
    #[doc(hidden)]
    fn refuse(self, error: LockError) -> R;
}

#[diagnostic::do_not_recommend]
impl<R, O: FnOnce(LockError) -> R> OrElse<R> for O {
    fn refuse(self, error: LockError) -> R {
        self(error)
    }
}
