//! Lets the compiler find a transaction among the parameters of a function without `within`. The
//! macro only sees names, which may be aliases or a service's own.
//!
//! Every driver's transaction has `rollback(self)`, so looking for that method needs none of our
//! features. The macro generates these steps for each parameter, in code that never runs:
//!
//! 1. `open_container` removes references, `Option` and the like, and notes who owns the rest. A
//!    `rollback(&self)` or `rollback(self: Arc<Self>)`, as a deployer has, is then out of reach.
//! 2. `choose_subject` passes plain data, and catches what an enabled driver knows.
//! 3. It calls `rollback()` on the subject, where the type's own method wins over our fallback.
//! 4. If there is one, a borrowed subject is a transaction. An owned one also needs `commit(self)`,
//!    because a saga can be rolled back too. `commit` alone would match Kafka's consumer.
//! 5. It repeats all that behind one `Deref`, for a newtype or an extractor, and requires that both
//!    rounds end in [`Passed`].
//!
//! Where a method has several implementations, the compiler picks the first receiver whose bounds
//! hold, so their references rank them.

#![expect(
    clippy::must_use_candidate,
    missing_debug_implementations,
    reason = "only generated code names these, and it never runs"
)]

use std::cell::{RefCell, RefMut};
use std::marker::PhantomData;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use serde::Serialize;

/// The traits that have the steps, without their names.
pub mod parameter_probes {
    #[cfg(feature = "transaction")]
    pub use super::drivers::KnownToDriver as _;
    pub use super::{
        AllowReleaseBeforeCommitIfThisIsNoTransaction as _, AnyParameter as _, CopyData as _,
        FollowDeref as _, HasRollback as _, OpenContainer as _, SerializedData as _,
        SizedSubject as _, UnsizedSubject as _,
    };
}

/// The probes follow `false && never()`. The compiler then only checks their types, without a
/// warning. Otherwise their borrows would keep each argument in the function's future twice.
pub fn never() -> ! {
    unreachable!("a probe never runs")
}

/// Stands for a `T` in a parameter. `H` says how the function holds it.
pub struct Parameter<T: ?Sized, H>(PhantomData<fn(&T, H)>);

impl<T: ?Sized> Parameter<T, Owned> {
    /// For the whole parameter.
    pub fn of(_: &T) -> Self {
        Self(PhantomData)
    }
}

impl<T: ?Sized, H> Clone for Parameter<T, H> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: ?Sized, H> Copy for Parameter<T, H> {}

/// The caller has given the value away.
pub struct Owned;
/// The caller has lent the value by `&mut`.
pub struct Lent;
/// The caller keeps the value in any other way.
pub struct Shared;

/// A type that only holds another one.
pub trait Container {
    /// What it holds.
    type Content: ?Sized;
    /// How the function holds the content, if it holds the container by `H`.
    type Held<H>;
}

macro_rules! containers {
    ($($held:ty: [$($container:ty),*] where T: $size:tt;)*) => {
        $($(containers!(@one $held, $container, $size);)*)*
    };
    (@one $held:ty, $container:ty, ($($size:tt)*)) => {
        impl<T: $($size)*> Container for $container {
            type Content = T;
            type Held<H> = $held;
        }
    };
}

containers! {
    H: [Option<T>, Vec<T>, [T]] where T: (Sized);
    H: [Box<T>, RefCell<T>, std::sync::Mutex<T>, std::sync::RwLock<T>] where T: (?Sized);
    H: [tokio::sync::Mutex<T>, tokio::sync::RwLock<T>] where T: (?Sized);
    Lent: [&mut T] where T: (?Sized);
    Shared: [&T, Arc<T>, Rc<T>, RefMut<'_, T>, std::sync::MutexGuard<'_, T>] where T: (?Sized);
    Shared: [tokio::sync::MutexGuard<'_, T>, tokio::sync::OwnedMutexGuard<T>] where T: (?Sized);
}

/// Step 1, for a `Container`.
pub trait OpenContainer<T: Container + ?Sized, H>: Sized {
    /// Its content.
    fn open_container(self) -> Parameter<T::Content, T::Held<H>> {
        Parameter(PhantomData)
    }
}

impl<T: Container + ?Sized, H> OpenContainer<T, H> for Parameter<T, H> {}

/// Step 5, for a type with `Deref`.
pub trait FollowDeref<T: Deref + ?Sized, H>: Sized {
    /// Its target.
    fn follow_deref(self) -> Parameter<T::Target, H> {
        Parameter(PhantomData)
    }
}

impl<T: Deref + ?Sized, H> FollowDeref<T, H> for Parameter<T, H> {}

/// Steps 1 and 5, for any other type.
pub trait AnyParameter<T: ?Sized, H>: Sized {
    /// The same type.
    fn open_container(self) -> Parameter<T, H> {
        Parameter(PhantomData)
    }

    /// A type that passes.
    fn follow_deref(self) -> Parameter<(), Owned> {
        Parameter(PhantomData)
    }
}

impl<T: ?Sized, H> AnyParameter<T, H> for &Parameter<T, H> {}

macro_rules! subject {
    ($doc:literal, $name:ident for $receiver:ty => $subject:ty where $($bounds:tt)*) => {
        #[doc = $doc]
        pub trait $name<T: ?Sized, H>: Sized where $($bounds)* {
            /// The type to call `rollback` on.
            fn choose_subject(self) -> Parameter<$subject, H> {
                Parameter(PhantomData)
            }
        }

        impl<T: ?Sized, H> $name<T, H> for $receiver where $($bounds)* {}
    };
}

subject! {
    "A transaction can't be copied.",
    CopyData for &&&&Parameter<T, H> => Passed where T: Copy
}
subject! {
    "A transaction can't be serialized.",
    SerializedData for &&&Parameter<T, H> => Passed where T: Serialize
}
subject! {
    "Any other value.",
    SizedSubject for &Parameter<T, H> => T where T: Sized
}
subject! {
    "A trait object's method takes `self: Box<Self>`.",
    UnsizedSubject for Parameter<T, H> => Box<T> where
}

impl<T, H> Parameter<T, H> {
    /// The receiver of `rollback`.
    pub fn subject_value(self) -> T {
        never()
    }
}

/// The fallbacks of steps 3 and 4. If a trait of the program has such a method too, rustc's error
/// about the ambiguity shows this name, which is our only way to give advice there.
pub trait AllowReleaseBeforeCommitIfThisIsNoTransaction: Sized {
    /// The type has no such method.
    fn rollback(self) -> Passed {
        Passed
    }

    /// The type has no such method.
    fn commit(self) -> Passed {
        Passed
    }
}

impl<T> AllowReleaseBeforeCommitIfThisIsNoTransaction for T {}

/// Defines a trait for the outcome of both rounds, whose error has one kind of advice. The macro
/// can't generate its own, because `#[no_implicit_prelude]` hides the attribute for that.
macro_rules! verdict {
    ($alias:ident, $name:ident, $message:tt, $advice:tt) => {
        #[doc = $advice]
        pub type $alias = dyn $name;

        /// Generated code names the alias, so that errors don't show `__private`.
        #[diagnostic::on_unimplemented(
            message = $message,
            label = "this holds a transaction",
            note = $advice,
            note = "that edit is unsafe in a running service, so follow the steps in \
                    `lockruntime::guide::key_changes`",
            note = "if this is no open transaction, if the lock protects no rows, or to keep the \
                    current behaviour, add `allow(release_before_commit)`"
        )]
        pub trait $name {}

        #[diagnostic::do_not_recommend]
        impl $name for (Passed, Passed) {}
    };
}

verdict!(
    AddWithin,
    NoBorrowedTransaction,
    "this function can run in its caller's transaction, but its lock is released before the caller \
     commits: the next holder reads stale rows, and a `once` result survives a rollback",
    "write `within` with this transaction, as in `within = tx` or `within = self.tx`, to hold the \
     lock until it ends. If a function without `within` locks this key too, the two wouldn't \
     exclude each other, so move this attribute to the function that begins and commits the \
     transaction instead"
);
verdict!(
    BorrowAndAddWithin,
    NoOwnedTransaction,
    "this function owns a transaction that began before its lock, so the lock doesn't cover \
     earlier reads or a later commit",
    "take it by `&mut` reference, commit it in the caller, and write `within`, as in `within = \
     tx`. If a function without `within` locks this key too, the two wouldn't exclude each other, \
     so move this attribute to the function that begins and commits the transaction instead"
);
verdict!(
    MoveTheLock,
    NoTransaction,
    "this function takes a transaction that began before its lock, and can commit after it: the \
     next holder reads stale rows, and a `once` result survives a rollback",
    "move this attribute to the function that begins and commits the transaction"
);

/// No transaction. Its own methods win over those of any trait.
pub struct Passed;

impl Passed {
    /// Step 3.
    pub fn rollback(self) -> Self {
        self
    }

    /// See [`HasRollback`].
    pub fn choose_committer<P>(self, _: P) -> Self {
        self
    }

    /// Step 4.
    pub fn commit(self) -> Self {
        self
    }
}

/// A transaction, whichever methods its type has.
pub struct FoundTransaction;

impl FoundTransaction {
    /// Step 3.
    pub fn rollback(self) -> Self {
        self
    }

    /// Step 4.
    pub fn commit(self) -> Self {
        self
    }
}

/// Step 4, for the output of a type's own `rollback`.
pub trait HasRollback: Sized {
    /// The receiver of `commit`.
    fn choose_committer<P: Subject>(self, _: P) -> P::Committer {
        never()
    }
}

impl<R> HasRollback for R {}

/// A subject that has `rollback(self)`.
pub trait Subject {
    /// The receiver of `commit`.
    type Committer;
}

impl<T> Subject for Parameter<T, Owned> {
    type Committer = T;
}

impl<T> Subject for Parameter<T, Lent> {
    type Committer = FoundTransaction;
}

impl<T> Subject for Parameter<T, Shared> {
    type Committer = FoundTransaction;
}

/// A borrowed connection and a generic executor can be in a transaction, but have no `rollback`.
#[cfg(feature = "transaction")]
mod drivers {
    use super::{FoundTransaction, Lent, Parameter, PhantomData};
    use crate::within::TransactionClient;

    /// Step 2. `Marker` keeps the implementations apart.
    pub trait KnownToDriver<'a, Marker>: Sized {
        /// The type to call `rollback` on.
        fn choose_subject(self) -> Parameter<FoundTransaction, Lent> {
            Parameter(PhantomData)
        }
    }

    impl<'a, T: ?Sized + 'a, M> KnownToDriver<'a, (M,)> for &&Parameter<T, Lent> where
        &'a mut T: TransactionClient<M>
    {
    }

    #[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
    macro_rules! sqlx_types {
        ($sqlx:ident) => {
            // sqlx implements this for references, which are open by now, so `T` is generic.
            impl<'a, T: $sqlx::Executor<'a>, H> KnownToDriver<'a, $sqlx::Postgres>
                for &&Parameter<T, H>
            {
            }

            // A transaction borrows this connection, so the caller can't lend it meanwhile.
            impl<D: $sqlx::Database> super::Container for $sqlx::pool::PoolConnection<D> {
                type Content = ();
                type Held<H> = H;
            }
        };
    }

    #[cfg(feature = "sqlx-0_8")]
    sqlx_types!(sqlx_0_8);
    #[cfg(feature = "sqlx-0_9")]
    sqlx_types!(sqlx);
}

/// The suite `macro_ui` has the messages, but no real driver. A pool compiles:
///
/// ```
/// use sqlx::{PgPool, Postgres, pool::PoolConnection};
/// #[lockruntime::distributed_lock(key = "a")]
/// async fn f(_: &PgPool, _: &mut PoolConnection<Postgres>) -> Result<(), lockruntime::LockError> { Ok(()) }
/// ```
///
/// Another name for a transaction, a connection or an executor doesn't:
///
/// ```compile_fail,E0277
/// type DbTx<'a> = sqlx::Transaction<'a, sqlx::Postgres>;
/// #[lockruntime::distributed_lock(key = "a")]
/// async fn f(_: Option<DbTx<'_>>) -> Result<(), lockruntime::LockError> { Ok(()) }
/// ```
///
/// ```compile_fail,E0277
/// use sqlx::PgConnection as Db;
/// #[lockruntime::distributed_lock(key = "a")]
/// async fn f(_: &mut Db) -> Result<(), lockruntime::LockError> { Ok(()) }
/// ```
///
/// ```compile_fail,E0277
/// use sqlx::PgExecutor as Db;
/// #[lockruntime::distributed_lock(key = "a")]
/// async fn f(_: impl Db<'_>) -> Result<(), lockruntime::LockError> { Ok(()) }
/// ```
#[cfg(all(doctest, feature = "macros", feature = "sqlx-0_9"))]
struct WithSqlx;
