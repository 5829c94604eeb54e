//! Waits for the signals that ask a process to exit.

/// Completes at SIGTERM, which containers and systemd send, or at Ctrl-C. On Windows, it only waits
/// for Ctrl-C. Pass it to [`LockManager::serve`](crate::LockManager::serve), as
/// [the guide](crate::guide::shutdown) shows.
///
/// Once it has been polled, these signals no longer kill the process, even if you drop the future.
///
/// # Panics
///
/// Panics outside a tokio runtime with I/O enabled.
#[cfg_attr(
    not(any(feature = "actix", feature = "axum")),
    expect(unreachable_pub, reason = "only `web` exports it")
)]
pub async fn shutdown_signal() {
    let ctrl_c = std::pin::pin!(async {
        // A handler that can't be installed is no reason to exit. Its signal keeps its default.
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    });
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        if let Ok(mut terminate) = signal(SignalKind::terminate()) {
            futures_util::future::select(ctrl_c, std::pin::pin!(terminate.recv())).await;
            return;
        }
    }
    ctrl_c.await;
}
