//! A live web page that shows locks and queues, as an axum router.

mod budget;
mod scanner;
mod seen;

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::stream::{self, Stream};
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use serde_json::Value;

use crate::backend::Released;
use crate::clock;
use crate::manager::LockManager;
use crate::report;
use crate::token::OwnerToken;
use scanner::Scanner;

/// How often an open page is updated.
const EVERY: Duration = Duration::from_secs(1);
/// The page loads nothing from other sites, and can't be embedded in a frame.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A live web page that shows who holds locks and who waits, with problems first.
///
/// The page has no login and shows whole keys, so protect it like your other admin pages. It is
/// read-only unless you call [`allow_release`](Self::allow_release). It also lists the keys of
/// [interrupted attempts](LockManager::list_interrupted) when you ask for them.
///
/// While the page is open, your HTTP server reads the backend once a second, no matter how many
/// browsers show the page. If that is slow, as beside millions of Redis keys, the updates get
/// further apart, so that reading takes at most a tenth of the time.
///
/// Have your HTTP server check the `Host` header, as `lockctl serve` does. Otherwise another
/// website could resolve its own name to your address, and read this page through a visitor's
/// browser.
///
/// ```
/// # fn router(locks: lockruntime::LockManager) -> axum::Router {
/// use lockruntime::web::Dashboard;
///
/// axum::Router::new().nest("/admin/locks", Dashboard::new(locks).into_router())
/// # }
/// # drop(router(lockruntime::LockManager::memory()));
/// ```
#[derive(Clone, Debug)]
#[must_use = "a dashboard does nothing until you call `into_router`"]
pub struct Dashboard {
    locks: LockManager,
    may_release: bool,
}

impl Dashboard {
    /// Shows all locks of this manager's `app` and `environment`.
    pub fn new(locks: LockManager) -> Self {
        Self {
            locks,
            may_release: false,
        }
    }

    /// Lets anyone who can open the page forcibly release locks, as [`LockManager::evict`] does.
    pub fn allow_release(mut self) -> Self {
        self.may_release = true;
        self
    }

    /// Returns the router, with the page at `/`. You can serve this router directly, or nest it in
    /// another router.
    pub fn into_router(self) -> Router {
        let scanner = Scanner::new(self.locks, self.may_release);
        Router::new()
            .route("/", get(page))
            .route("/live", get(live))
            .route("/interrupted", get(interrupted))
            .route("/lock", get(lock))
            .route("/release", post(release))
            .with_state(scanner)
    }
}

async fn page() -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, Html(include_str!("page.html"))).into_response()
}

/// Sends all locks now, and then every second if scans are fast enough.
async fn live(
    State(scanner): State<Scanner>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let updates = stream::unfold((scanner, None), |(scanner, shown)| async move {
        if shown.is_some() {
            clock::sleep(EVERY).await;
        }
        let update = scanner.next_update(shown.as_ref()).await;
        let event = Event::default().data(update.to_string());
        Some((Ok(event), (scanner, Some(update))))
    });
    Sse::new(updates).keep_alive(KeepAlive::default())
}

/// The keys of interrupted attempts. The page only asks for them when somebody clicks.
async fn interrupted(State(scanner): State<Scanner>) -> Response {
    let list = scanner.interrupted().await;
    let headers = [(header::CACHE_CONTROL, "no-store")];
    match list.get("error").and_then(Value::as_str) {
        Some(error) => (StatusCode::SERVICE_UNAVAILABLE, headers, error.to_owned()).into_response(),
        None => (headers, Json(&*list)).into_response(),
    }
}

#[derive(Deserialize)]
struct KeyQuery {
    key: String,
}

/// One lock with its queue.
async fn lock(
    State(scanner): State<Scanner>,
    Query(KeyQuery { key }): Query<KeyQuery>,
) -> Response {
    match scanner.locks.snapshot(&key).await {
        Ok(snapshot) => Json(report::snapshot(&key, &snapshot)).into_response(),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response(),
    }
}

#[derive(Deserialize)]
struct Release {
    key: String,
    owner: String,
}

/// Whether the browser says that the request comes from another site.
fn is_from_elsewhere(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    site.is_some_and(|site| site != "same-origin" && site != "none")
}

/// Takes a lock from its holder. The request must be JSON, which browsers don't let other sites send without permission.
async fn release(
    State(scanner): State<Scanner>,
    headers: HeaderMap,
    Json(Release { key, owner }): Json<Release>,
) -> Response {
    if !scanner.may_release {
        let message = "this dashboard is read-only; start it with --allow-release to release locks";
        return (StatusCode::FORBIDDEN, message).into_response();
    }
    if is_from_elsewhere(&headers) {
        return (
            StatusCode::FORBIDDEN,
            "cross-site request rejected; release locks from the dashboard itself",
        )
            .into_response();
    }
    let Some(owner) = OwnerToken::parse(&owner) else {
        return (StatusCode::BAD_REQUEST, "invalid owner token").into_response();
    };
    match scanner.locks.evict_owner(&key, owner).await {
        Ok((_, Released::NotHeld)) => {
            let message = "this owner no longer holds the lock, so nothing was released";
            (StatusCode::CONFLICT, message).into_response()
        }
        Ok(_) => "released".into_response(),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response(),
    }
}
