//! Waits for the signals that ask a process to exit.

/// Completes at SIGTERM, which containers and systemd send, or at Ctrl-C. On Windows, it completes
/// at Ctrl-C, at Ctrl-Break, when the console closes, or at the system's shutdown event, which only
/// services receive. Pass it to [`LockManager::serve`](crate::LockManager::serve), as
/// [the guide](crate::guide::cancellation#shutting-down-a-service) shows.
///
/// Once it has been polled, these signals no longer kill the process on Unix, even if you drop the
/// future. Windows still ends the process at a second event, or about 5 s after its console closes.
///
/// # Panics
///
/// Panics outside a tokio runtime with I/O enabled.
#[cfg_attr(
    not(feature = "web"),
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
    #[cfg(windows)]
    {
        use tokio::signal::windows::{ctrl_break, ctrl_close, ctrl_shutdown};
        // This leaves out the logoff event, because a service gets it when any user logs off.
        if let Ok(mut interrupt) = ctrl_break()
            && let Ok(mut close) = ctrl_close()
            && let Ok(mut shutdown) = ctrl_shutdown()
        {
            use futures_util::future::{FutureExt, select, select_all};
            let events = [
                interrupt.recv().boxed(),
                close.recv().boxed(),
                shutdown.recv().boxed(),
            ];
            select(ctrl_c, select_all(events)).await;
            return;
        }
    }
    ctrl_c.await;
}
