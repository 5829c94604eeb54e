//! Questions about the types of a function with `within`. The macro only sees names, which may be
//! aliases or a service's own, so it lets the compiler answer.
//!
//! Each question is a method with two implementations. The compiler picks the one for [`TypeOf`]
//! if its bounds hold, and otherwise borrows the receiver and finds the default in [`AnyType`].

#![expect(
    clippy::must_use_candidate,
    clippy::wrong_self_convention,
    reason = "only generated code calls these, and the receiver ranks them"
)]

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use super::refusal::FromSkipped;
use crate::within::{ErrorRoute, TransactionClient};

/// The traits that have the questions, without their names.
pub mod probes {
    pub use super::{
        AnyType as _, FollowPointer as _, HasDeref as _, HasDerefMut as _, MutableClient as _,
        NoRoomForError as _, SharedClient as _, WrapsClient as _,
    };
}

/// Stands for the type `T`.
#[expect(missing_debug_implementations, reason = "users never see it")]
pub struct TypeOf<T: ?Sized>(PhantomData<fn(&T)>);

impl<T: ?Sized> TypeOf<T> {
    /// For a type that can be written.
    pub fn named() -> Self {
        Self(PhantomData)
    }

    /// For the type of a place, which isn't evaluated.
    pub fn place<'a>(_: impl FnOnce() -> &'a T) -> Self
    where
        T: 'a,
    {
        Self(PhantomData)
    }

    /// A copy to ask a question of.
    pub fn ask(&self) -> Self {
        Self(PhantomData)
    }

    /// Tells the compiler the parts of `T` that the signature hides behind `impl`.
    pub fn infer_from(&self, _: &T) {}

    /// For the return type of a function in skip mode.
    pub fn skip_route(&self) -> ErrorRoute
    where
        T: FromSkipped,
    {
        if T::IS_MUTE {
            ErrorRoute::Logged
        } else {
            ErrorRoute::Returned
        }
    }
}

/// `R` can't name the argument's lifetime, so this only fits a return type without an elided one.
impl<R> TypeOf<fn(&()) -> TypeOf<R>> {
    /// Whether the function's output leaves the transaction free to be borrowed again.
    pub fn is_owned_output(self) -> bool {
        true
    }

    /// See [`AnyType::assume_owned_output`].
    pub fn assume_owned_output(self) -> bool {
        true
    }
}

/// The answers if no other implementation fits.
pub trait AnyType: Sized {
    /// The same `TypeOf`.
    type Same;

    /// There is no pointer to follow.
    fn follow_pointer(self) -> Self::Same;

    /// See [`MutableClient`].
    fn is_mutable_client(self) -> bool {
        false
    }

    /// See [`SharedClient`].
    fn is_shared_client(self) -> bool {
        false
    }

    /// See [`WrapsClient`].
    fn derefs_to_client(self) -> bool {
        false
    }

    /// See [`HasDeref`].
    fn has_deref(self) -> bool {
        false
    }

    /// See [`HasDerefMut`].
    fn has_deref_mut(self) -> bool {
        false
    }

    /// The value of `or_else` may tell the caller to roll back.
    fn or_else_route(self) -> ErrorRoute {
        ErrorRoute::Returned
    }

    /// The output has an elided lifetime, so it may borrow the transaction.
    fn is_owned_output(self) -> bool {
        false
    }

    /// The borrow checker ignores code after `!`, so the check after the body compiles even while
    /// the output borrows the transaction.
    fn assume_owned_output(self) -> ! {
        unreachable!("the generated code asks `is_owned_output` first")
    }
}

impl<T: ?Sized> AnyType for &TypeOf<T> {
    type Same = TypeOf<T>;

    fn follow_pointer(self) -> TypeOf<T> {
        TypeOf::named()
    }
}

/// A return type that can't tell the caller to roll back.
pub trait NoRoomForError: Sized {
    /// The call needs a savepoint.
    fn or_else_route(self) -> ErrorRoute {
        ErrorRoute::OrElse
    }
}

impl NoRoomForError for TypeOf<()> {}
impl NoRoomForError for TypeOf<bool> {}
impl<T> NoRoomForError for TypeOf<Option<T>> {}

/// A pointer that the generated code can safely dereference after the function has run. A user's
/// wrapper isn't one, because its `Deref` may panic once the function has committed through it.
pub trait Pointer<Marker = ()>: Deref {}

impl<T: ?Sized> Pointer for &T {}
impl<T: ?Sized> Pointer for &mut T {}
impl<T: ?Sized> Pointer for Box<T> {}
impl<T: ?Sized> Pointer for std::sync::Arc<T> {}
impl<T: ?Sized> Pointer for tokio::sync::MutexGuard<'_, T> {}
impl<T: ?Sized> Pointer for tokio::sync::MappedMutexGuard<'_, T> {}
impl<T: ?Sized> Pointer for tokio::sync::OwnedMutexGuard<T> {}
#[cfg(feature = "sqlx-0_8")]
impl Pointer for sqlx_0_8::pool::PoolConnection<sqlx_0_8::Postgres> {}
#[cfg(feature = "sqlx-0_9")]
impl Pointer for sqlx::pool::PoolConnection<sqlx::Postgres> {}

/// A [`Pointer`].
pub trait FollowPointer<T: Deref, Marker>: Sized {
    /// The type that it points to.
    fn follow_pointer(self) -> TypeOf<T::Target> {
        TypeOf::named()
    }
}

impl<T: Pointer<Marker>, Marker> FollowPointer<T, Marker> for TypeOf<T> {}

macro_rules! question {
    ($doc:literal, $name:ident<$($lifetime:lifetime, $marker:ident)?>::$method:ident where $($bounds:tt)*) => {
        #[doc = $doc]
        pub trait $name<$($lifetime, $marker)?>: Sized {
            /// The bounds hold.
            fn $method(self) -> bool {
                true
            }
        }

        impl<$($lifetime, $marker,)? T: ?Sized> $name<$($lifetime, $marker)?> for TypeOf<T> where $($bounds)* {}
    };
}

question! {
    "A client that is lent by `&mut`.",
    MutableClient<'a, M>::is_mutable_client where T: 'a, &'a mut T: TransactionClient<M>
}
question! {
    "A client that is lent by `&`.",
    SharedClient<'a, M>::is_shared_client where T: 'a, &'a T: TransactionClient<M>
}
question! {
    "A wrapper of a client.",
    WrapsClient<'a, M>::derefs_to_client
    where T: Deref<Target: 'a>, &'a mut T::Target: TransactionClient<M>
}
question! { "A type with `Deref`.", HasDeref<>::has_deref where T: Deref }
question! { "A type with `DerefMut`.", HasDerefMut<>::has_deref_mut where T: DerefMut }
