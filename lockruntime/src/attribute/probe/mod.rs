//! Questions about the types of a function with `within`. The macro only sees names, which may be
//! aliases or a service's own, so it lets the compiler answer.
//!
//! Each question is a method of [`TypeOf`] with several implementations. The compiler picks the
//! first that fits: the one for `TypeOf`, then for `&TypeOf`, then for `&mut TypeOf`.

#![expect(
    clippy::must_use_candidate,
    clippy::wrong_self_convention,
    reason = "only generated code calls these, and the receiver ranks them"
)]

pub mod statement_cache;

use std::marker::PhantomData;
use std::ops::Deref;

use super::refusal::FromSkipped;
use crate::within::{ErrorRoute, TransactionClient};

/// The traits that have the questions, without their names.
pub mod probes {
    pub use super::statement_cache;
    pub use super::{
        AnyType as _, Client as _, FollowPointer as _, NoRoomForError as _, Wrapper as _,
        WrapsClient as _,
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

    /// For the type of a value.
    pub fn value(_: &T) -> Self {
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
    pub fn assume_owned_output(self) {}
}

/// The answers if no other implementation fits.
pub trait AnyType: Sized {
    /// The same `TypeOf`.
    type Same;

    /// There is no pointer to follow.
    fn follow_pointer(self) -> Self::Same;

    /// Without `Deref`, the type itself must be the client.
    fn is_client_itself(self) -> bool {
        true
    }

    /// Without `Deref`, a field is the type's own.
    fn has_own_fields(self) -> bool {
        true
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

impl<T: ?Sized> AnyType for &mut TypeOf<T> {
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

/// A type whose `Deref` is known to work whatever the function has done.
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

/// A client, even if it has `Deref` as sqlx's `Transaction` does.
pub trait Client<'a, Marker>: Sized {
    /// Asking it runs no `Deref`.
    fn is_client_itself(self) -> bool {
        true
    }
}

impl<'a, T: ?Sized + 'a, Marker> Client<'a, Marker> for TypeOf<T> where
    &'a mut T: TransactionClient<Marker>
{
}

/// A wrapper that dereferences to a client.
pub trait WrapsClient<'a, Marker>: Sized {
    /// The field with the transaction can't be the client's.
    fn has_own_fields(self) -> bool {
        true
    }
}

impl<'a, T: Deref<Target: 'a> + ?Sized, Marker> WrapsClient<'a, Marker> for TypeOf<T> where
    &'a mut T::Target: TransactionClient<Marker>
{
}

/// Any other type with `Deref`. That may panic once the function has committed through the
/// wrapper, as with `self.0.as_mut().expect(…)`, so it must not run after the body.
pub trait Wrapper: Sized {
    /// The client is behind `Deref`.
    fn is_client_itself(self) -> bool {
        false
    }

    /// The field may be behind `Deref`.
    fn has_own_fields(self) -> bool {
        false
    }
}

impl<T: Deref + ?Sized> Wrapper for &TypeOf<T> {}
