//! Gives a call with `within` the statement cache of deadpool-postgres.
//!
//! deadpool's `Transaction` dereferences to that of tokio-postgres, which is the client and has no
//! cache. So the generated code first looks for the cache, and then joins it with the client:
//!
//! ```text
//! let cache = tx.as_within_holder().find_statement_cache();
//! call.enter(WithCache(cache, client).into_within_client())
//! ```
//!
//! Both steps have a fallback, which leaves every other client as it is.

#![expect(missing_debug_implementations, reason = "users never see these types")]

#[cfg(feature = "deadpool-postgres-0_15")]
pub use crate::within::deadpool::CachedTransaction;

/// The traits that have the methods, without their names.
pub mod methods {
    #[cfg(feature = "deadpool-postgres-0_15")]
    pub use super::deadpool::{FindCache as _, IsClient as _};
    pub use super::{AsHolder as _, FindNoCache as _, KeepClient as _};
}

/// The value of the argument `within`.
pub struct Holder<'a, T: ?Sized>(pub &'a T);

/// Borrows the value as the client does, so that errors point at the same expression.
pub trait AsHolder {
    /// The borrowed value.
    fn as_within_holder(&self) -> Holder<'_, Self> {
        Holder(self)
    }
}

impl<T: ?Sized> AsHolder for T {}

/// What a [`Holder`] has found, and the client.
pub struct WithCache<Cache, Client>(pub Cache, pub Client);

/// The holder leads to no transaction of deadpool.
pub struct NoCache;

/// The compiler tries `self` and `&self` before `&mut self`, so this is the fallback.
pub trait FindNoCache {
    /// Finds nothing.
    fn find_statement_cache(&mut self) -> NoCache {
        NoCache
    }
}

impl<T: ?Sized> FindNoCache for Holder<'_, T> {}

/// The compiler prefers an inherent method, so this is the fallback.
pub trait KeepClient<Client> {
    /// The client as it is.
    fn into_within_client(self) -> Client;
}

impl<Cache, Client> KeepClient<Client> for WithCache<Cache, Client> {
    fn into_within_client(self) -> Client {
        self.1
    }
}

#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool {
    use std::ops::Deref;
    use std::sync::Arc;

    use deadpool_postgres::{StatementCache, Transaction};

    use super::{CachedTransaction, Holder, NoCache, WithCache};
    use crate::within::TransactionClient;

    /// A client of your own never gets the cache, and its `Deref` may panic before it has begun.
    pub trait IsClient<Marker>: Sized {
        /// Doesn't look for it.
        fn find_statement_cache(self) -> NoCache {
            NoCache
        }
    }

    impl<'a, T: ?Sized, M> IsClient<M> for Holder<'a, T> where &'a mut T: TransactionClient<M> {}

    /// A holder of deadpool's transaction. `Depth` has one tuple for each `Deref` on the way.
    pub trait FindCache<Depth> {
        /// The cache of its connection.
        fn find_statement_cache(&self) -> Arc<StatementCache>;
    }

    impl FindCache<()> for Holder<'_, Transaction<'_>> {
        fn find_statement_cache(&self) -> Arc<StatementCache> {
            Arc::clone(&self.0.statement_cache)
        }
    }

    impl<'a, T: Deref + ?Sized, Depth> FindCache<(Depth,)> for Holder<'a, T>
    where
        Holder<'a, T::Target>: FindCache<Depth>,
    {
        fn find_statement_cache(&self) -> Arc<StatementCache> {
            FindCache::find_statement_cache(&Holder(&**self.0))
        }
    }

    impl<'a> WithCache<Arc<StatementCache>, &'a tokio_postgres::Transaction<'_>> {
        /// The client that uses the cache.
        #[must_use]
        pub fn into_within_client(self) -> CachedTransaction<'a> {
            CachedTransaction {
                client: self.1.client(),
                cache: self.0,
            }
        }
    }
}
