//! `serve`: serves the dashboard.

use super::args::Page;
use super::{Outcome, Screen};
use crate::manager::LockManager;

#[cfg(feature = "dashboard")]
/// `lockctl serve`.
pub(super) async fn serve(locks: LockManager, page: Page, screen: &mut Screen<'_>) -> Outcome {
    use super::{SUCCESS, Stop, USAGE_ERROR};
    use crate::web::Dashboard;

    let listen = page.listen;
    let failed = |error: std::io::Error| {
        Stop::Failed(
            format!("failed to listen on {listen}: {error}"),
            USAGE_ERROR,
        )
    };
    let listener = tokio::net::TcpListener::bind(listen)
        .await
        .map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    writeln!(screen.out, "http://{address}/ (press Ctrl-C to stop)")?;
    screen.out.flush()?;
    let mut dashboard = Dashboard::new(locks).search_elsewhere();
    if page.allow_release {
        dashboard = dashboard.allow_release();
    }
    for name in &page.host {
        dashboard = dashboard.allow_host(name);
    }
    let served = axum::serve(listener, dashboard.into_router());
    // open pages would keep the server running
    futures_util::future::select(
        std::pin::pin!(served.into_future()),
        std::pin::pin!(crate::os::signal::shutdown_signal()),
    )
    .await;
    Ok(SUCCESS)
}

#[cfg(not(feature = "dashboard"))]
#[expect(clippy::unused_async, reason = "like the function with this feature")]
pub(super) async fn serve(locks: LockManager, _: Page, _: &mut Screen<'_>) -> Outcome {
    drop(locks);
    let message =
        "this lockctl was built without the dashboard; rebuild it with --features cli,dashboard";
    Err(super::Stop::Failed(message.to_owned(), super::USAGE_ERROR))
}
