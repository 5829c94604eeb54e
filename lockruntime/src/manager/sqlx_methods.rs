//! The methods of `transaction` whose types are those of sqlx 0.9. A parameter for the driver would break `transaction::<_, MyError>(…)`.

use sqlx::PgConnection;

use super::{Done, LockRequest, OnceRequest};
use crate::call::once::Storable;
use crate::error::LockError;
use crate::guard::{HeldLock, LockGuard};
use crate::transaction::AsDatabase;

impl HeldLock {
    /// [`transaction_in`](Self::transaction_in) for sqlx 0.9.
    ///
    /// # Errors
    ///
    /// Same as [`transaction_in`](Self::transaction_in).
    pub async fn transaction<T, E>(
        &self,
        pool: &impl AsDatabase,
        function: impl AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    ) -> Result<Result<T, E>, LockError> {
        self.transaction_in(pool, function).await
    }
}

impl LockGuard {
    /// [`transaction_in`](Self::transaction_in) for sqlx 0.9.
    ///
    /// # Errors
    ///
    /// Same as [`transaction_in`](Self::transaction_in).
    pub async fn transaction<T, E>(
        &self,
        pool: &impl AsDatabase,
        function: impl AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    ) -> Result<Result<T, E>, LockError> {
        self.transaction_in(pool, function).await
    }
}

impl LockRequest<'_> {
    /// [`transaction_in`](Self::transaction_in) for sqlx 0.9.
    ///
    /// # Errors
    ///
    /// Same as [`transaction_in`](Self::transaction_in).
    pub async fn transaction<T, E>(
        self,
        pool: &impl AsDatabase,
        function: impl AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    ) -> Result<Result<T, E>, LockError> {
        self.transaction_in(pool, function).await
    }
}

impl<Choice> OnceRequest<'_, Choice> {
    /// [`transaction_in`](Self::transaction_in) for sqlx 0.9.
    ///
    /// # Errors
    ///
    /// Same as [`transaction_in`](Self::transaction_in).
    pub async fn transaction<T: Storable, E>(
        self,
        pool: &impl AsDatabase,
        function: impl AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    ) -> Result<Result<Done<T>, E>, LockError> {
        self.transaction_in(pool, function).await
    }

    /// [`try_transaction_in`](Self::try_transaction_in) for sqlx 0.9.
    ///
    /// # Errors
    ///
    /// Same as [`try_transaction_in`](Self::try_transaction_in).
    pub async fn try_transaction<T: Storable, E>(
        self,
        pool: &impl AsDatabase,
        function: impl AsyncFnOnce(&mut PgConnection) -> Result<T, E>,
    ) -> Result<Result<Done<T>, E>, LockError> {
        self.try_transaction_in(pool, function).await
    }
}
