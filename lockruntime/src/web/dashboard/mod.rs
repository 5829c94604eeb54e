//! A live web page that shows locks and queues, as an axum router.

mod budget;
mod data_loss;
mod hosts;
mod jobs;
mod scanner;
mod seen;

use axum::extract::{Query, State};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::uri::Authority;
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;

use crate::backend::Released;
use crate::manager::LockManager;
use crate::report::{self, explain};
use crate::token::OwnerToken;
use jobs::JobReader;
use scanner::Scanner;

const PAGE: &str = concat!(
    include_str!("page.html"),
    "<script>\n'use strict';\n",
    include_str!("elements.js"),
    include_str!("declaration.js"),
    include_str!("jobs.js"),
    include_str!("marks.js"),
    // This one comes last, because it starts the page.
    include_str!("page.js"),
    "</script>\n</html>\n"
);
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
/// browsers show the page. If that is slow, as beside millions of Redis keys, it pauses after
/// each read, for nine times as long but at most five seconds. The page shows the age of its data,
/// and dims it after three seconds.
///
/// Click a key to see its holders and its queue. Holders that stopped renewing and then vanished
/// stay on the page for 15 minutes, but it only notices them while it is open. It doesn't show the
/// locks of `within`.
///
/// If your service has jobs, the page has the table of `lockctl jobs`, with failures first. Click a
/// job for its exact times, and for the command that runs it now. Finding the jobs takes a pass over
/// all stored results, so the server pauses for five seconds after each, or for nine times as long
/// as it took, up to five minutes. The table shows its own age, and is dimmed after 20 seconds.
///
/// If Redis loses a declaration that the page has seen, a red banner says when that happened. The
/// interrupted attempts that you had read before then stay in the list, but **only until you reload
/// the page, so copy their keys**.
///
/// The router only answers requests for an IP address, `localhost`, or a name that you pass to
/// [`allow_host`](Self::allow_host).
///
/// ```
/// # fn router(locks: lockruntime::LockManager) -> axum::Router {
/// use lockruntime::web::Dashboard;
///
/// let dashboard = Dashboard::new(locks).allow_host("ops.internal");
/// axum::Router::new().nest("/admin/locks", dashboard.into_router())
/// # }
/// # drop(router(lockruntime::LockManager::memory()));
/// ```
#[derive(Clone, Debug)]
#[must_use = "a dashboard does nothing until you call `into_router`"]
pub struct Dashboard {
    locks: LockManager,
    may_release: bool,
    searches_elsewhere: bool,
    hosts: Vec<String>,
}

impl Dashboard {
    /// Shows all locks of this manager's `app` and `environment`.
    pub fn new(locks: LockManager) -> Self {
        Self {
            locks,
            may_release: false,
            searches_elsewhere: false,
            hosts: Vec::new(),
        }
    }

    /// Lets anyone who can open the page forcibly release locks, as [`LockManager::evict`] does.
    ///
    /// Each holder gets its own button, and a request from another site gets status 403.
    pub fn allow_release(mut self) -> Self {
        self.may_release = true;
        self
    }

    /// Makes an empty list name the other systems that have entries, because `lockctl` may have got
    /// the wrong `app` or `env`. A service knows its own, and its page must not show the others.
    #[cfg(feature = "cli")]
    pub(crate) fn search_elsewhere(mut self) -> Self {
        self.searches_elsewhere = true;
        self
    }

    /// Also answers requests for this host name, on any port. Call it once for each name.
    ///
    /// Other names get status 421, because another website could otherwise resolve its own name to
    /// your address, and read this page through a visitor's browser. Behind a proxy, pass the name
    /// that the proxy sends in the `Host` header.
    pub fn allow_host(mut self, name: &str) -> Self {
        let authority = Authority::try_from(name).ok();
        let name = authority.as_ref().map_or(name, Authority::host);
        self.hosts.push(name.to_owned());
        self
    }

    /// Returns the router, with the page at `/`. You can serve this router directly, or nest it in
    /// another router.
    pub fn into_router(self) -> Router {
        let job_reader = JobReader::new(self.locks.clone());
        let scanner = Scanner::new(self.locks, self.may_release, self.searches_elsewhere);
        let router = Router::new()
            .route("/", get(page))
            .route("/locks", get(locks))
            .route("/interrupted", get(interrupted))
            .route("/jobs", get(jobs).with_state(job_reader))
            .route("/lock", get(lock))
            .route("/release", post(release))
            .with_state(scanner);
        hosts::only(router, self.hosts)
    }
}

async fn page() -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, Html(PAGE)).into_response()
}

/// No cache may keep an answer, because the page would take it for a new one.
fn answer(outcome: Result<impl IntoResponse, String>) -> Response {
    let outcome = outcome.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error));
    ([(header::CACHE_CONTROL, "no-store")], outcome).into_response()
}

/// All locks. An open page asks for them once a second.
async fn locks(State(scanner): State<Scanner>) -> Response {
    answer(Ok(Json(scanner.update().await)))
}

/// The keys of interrupted attempts. The page only asks for them when somebody clicks.
async fn interrupted(State(scanner): State<Scanner>) -> Response {
    let list = scanner.interrupted().await;
    answer(list.map(|list| Json(&*list).into_response()))
}

/// The status of each job.
async fn jobs(State(reader): State<JobReader>) -> Response {
    answer(reader.update().await.map(Json))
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
    answer(match scanner.locks.listed_snapshot(&key).await {
        Ok(snapshot) => Ok(Json(report::snapshot(&key, &snapshot))),
        Err(error) => match report::explain_broken(&error) {
            Some(what) => Ok(Json(report::broken(&key, &what))),
            None => Err(explain(&error)),
        },
    })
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
            let message = "it no longer holds the lock, so nothing was released";
            (StatusCode::CONFLICT, message).into_response()
        }
        Ok(_) => "released".into_response(),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, explain(&error)).into_response(),
    }
}
