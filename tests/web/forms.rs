//! Calls each form of handler over TCP. While the handler runs, a rival caller is refused. While the rival holds the key, the handler
//! responds with 409.

use std::net::SocketAddr;

use lockruntime::LockError;
use tests::rival::Rival;

use crate::client::Outcome;
use crate::site::post;

/// An application's own error type.
#[derive(Debug)]
pub(crate) struct AppError(pub(crate) u16);

impl From<LockError> for AppError {
    fn from(error: LockError) -> Self {
        Self(if error.is_busy() { 409 } else { 500 })
    }
}

impl std::fmt::Display for AppError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "answered {}", self.0)
    }
}

/// Calls the handler at `/{key}`, first while the key is free, then while the rival holds it.
pub(crate) async fn check_form(rival: &Rival, address: SocketAddr, key: &str) {
    let path = format!("/{key}");
    let before = rival.refusals();
    let free = post(address, &path, r#"{"amount":5}"#)
        .await
        .expect(200)
        .await;
    assert_eq!(free.content, format!("{key} is done"));
    assert_eq!(
        rival.refusals(),
        before + 1,
        "the body of {key} overlapped its rival"
    );

    let taken = rival
        .locks()
        .lock(lockruntime::raw(key))
        .try_acquire()
        .await
        .expect("it was released");
    post(address, &path, r#"{"amount":5}"#)
        .await
        .expect(409)
        .await;
    assert_eq!(rival.refusals(), before + 1, "the body of {key} ran");
    taken.release().await.expect("still held");
}
