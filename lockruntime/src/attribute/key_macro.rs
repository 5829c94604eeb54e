//! The macro `key!`.

/// Builds the same key as the attribute, as a [`Key`](crate::Key) that you can pass to any method
/// that takes one.
///
/// Use it to lock, inspect or forget the key of an annotated function. Placeholders name variables,
/// and named values can follow the template, which also labels the lock's metrics.
///
/// ```
/// use lockruntime::{Forgotten, LockError, LockManager, distributed_lock, key};
///
/// #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "run", mode = "reject")]
/// async fn pay(id: &str) -> Result<(), LockError> {
///     Ok(())
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), LockError> {
/// let (locks, id) = (LockManager::memory(), "bank:42");
/// let guard = locks.lock(key!("boleto:<id>")).acquire().await?;
/// assert!(locks.scope(pay(id)).await.unwrap_err().is_busy());
/// drop(guard);
///
/// locks.scope(pay(id)).await?;
/// let key = key!("boleto:<id>", id = "BANK:42".to_lowercase());
/// assert_eq!(locks.forget_result(key).await?, Forgotten::Deleted);
/// # Ok(()) }
/// ```
///
/// If a value is empty, the method that receives the key returns
/// [`LockError::InvalidKey`](crate::LockError::InvalidKey), as the attribute does.
///
/// Another tool's placeholder, such as `%s`, doesn't compile. If you mean that text, write
/// `key!("report:%s", allow(literal_text))`.
#[macro_export]
macro_rules! key {
    ($($input:tt)*) => {
        $crate::__private::fill_key!($crate $($input)*)
    };
}
