//! The macro `key!`.

/// Builds the attribute's key at run time, for every method that takes a key. It returns a `String`, as `format!` does.
///
/// `format!("boleto:{id}")` gives another key if `id` contains a `:`, because the attribute escapes its values. So use this macro to lock,
/// inspect or forget the key of an annotated function. Placeholders name variables, and named values can follow the template.
///
/// ```
/// use lockruntime::{LockError, LockManager, distributed_lock, key};
///
/// #[distributed_lock(key = "boleto:<id>", once = "24h", mode = "reject")]
/// async fn pay(id: &str) -> Result<(), LockError> {
///     Ok(())
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), LockError> {
/// let (locks, id) = (LockManager::memory(), "bank:42");
/// let guard = locks.lock(&key!("boleto:<id>")).acquire().await?;
/// assert!(locks.scope(pay(id)).await.unwrap_err().is_busy());
/// guard.release().await?;
///
/// locks.scope(pay(id)).await?;
/// assert!(locks.forget_result(&key!("boleto:<id>", id = "BANK:42".to_lowercase())).await?);
/// # Ok(()) }
/// ```
///
/// Pass the text on as it is, and don't add to it. If a value has a `:` or is empty, the text begins with a marker for the library. With an
/// empty value, the method that gets the text returns [`LockError::InvalidKey`](crate::LockError::InvalidKey), as the attribute does.
#[macro_export]
macro_rules! key {
    ($($input:tt)*) => {
        $crate::__private::fill_key!($crate $($input)*)
    };
}
