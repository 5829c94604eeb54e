//! How often the dashboard scans a backend on which that is slow, in virtual time.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures_util::future::join_all;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BoxFuture, Capabilities, Entry, HeartbeatReply,
    HeartbeatRequest, InterruptedList, Inventory, Listing, Notifier, ReleaseRequest, Released,
    RenewRequest, Renewed, Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::testing::TestLocks;
use lockruntime::web::Dashboard;
use lockruntime::{BackendError, BackendErrorKind};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tower_service::Service;

const SCAN: Duration = Duration::from_secs(2);
/// With a pause of 5 s after each scan, this time is enough for 100 scans.
const OPEN: Duration = Duration::from_secs(700);
const SECOND: Duration = Duration::from_secs(1);

/// A backend that only has lists, and counts them.
#[derive(Debug, Default)]
struct Slow {
    lists: AtomicU32,
    lists_of_marks: AtomicU32,
    is_fast: AtomicBool,
    /// Every request times out.
    is_down: AtomicBool,
}

impl Slow {
    fn scan<T: Default + Send>(&self, count: &AtomicU32) -> BoxFuture<Result<T, BackendError>> {
        count.fetch_add(1, Ordering::Relaxed);
        let is_down = self.is_down.load(Ordering::Relaxed);
        let is_slow = is_down || !self.is_fast.load(Ordering::Relaxed);
        reply(is_slow, is_down)
    }
}

fn reply<T: Default + Send>(is_slow: bool, fails: bool) -> BoxFuture<Result<T, BackendError>> {
    Box::pin(async move {
        sleep(if is_slow {
            SCAN
        } else {
            Duration::from_millis(2)
        })
        .await;
        if fails {
            return Err(BackendError::new(BackendErrorKind::Timeout, "no reply"));
        }
        Ok(T::default())
    })
}

impl Backend for Slow {
    fn list(&self, _: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        self.scan(&self.lists)
    }

    fn list_interrupted(&self, _: Listing) -> BoxFuture<Result<InterruptedList, BackendError>> {
        self.scan(&self.lists_of_marks)
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }

    fn run(&self, _: &str, _: Notifier) -> BoxFuture<()> {
        Box::pin(pending())
    }

    fn acquire(&self, _: AcquireRequest) -> BoxFuture<AcquireReply> {
        Box::pin(pending())
    }

    fn heartbeat(&self, _: Vec<HeartbeatRequest>, _: Replies<HeartbeatReply>) -> BoxFuture<()> {
        Box::pin(pending())
    }

    fn renew(&self, _: Vec<RenewRequest>, _: Replies<Renewed>) -> BoxFuture<()> {
        Box::pin(pending())
    }

    fn release(&self, _: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        Box::pin(pending())
    }

    fn withdraw(&self, _: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        Box::pin(pending())
    }

    fn read_result(&self, _: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        Box::pin(pending())
    }

    fn replace_result(&self, _: &str, _: Replacement) -> BoxFuture<Result<Replaced, BackendError>> {
        Box::pin(pending())
    }

    fn snapshot(&self, _: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        Box::pin(pending())
    }
}

struct Site {
    backend: Arc<Slow>,
    router: Router,
    _locks: TestLocks,
}

impl Site {
    fn new() -> Self {
        let backend = Arc::<Slow>::default();
        let locks = TestLocks::with(|builder| builder.backend(Arc::clone(&backend))).unwrap();
        Self {
            backend,
            router: Dashboard::new(locks.manager().clone()).into_router(),
            _locks: locks,
        }
    }

    async fn get(&self, path: &str) -> Value {
        let request = axum::http::Request::get(path).header("host", "localhost");
        let response = self
            .router
            .clone()
            .call(request.body(Body::empty()).unwrap());
        let body = axum::body::to_bytes(response.await.unwrap().into_body(), usize::MAX);
        // An error is plain text.
        serde_json::from_slice(&body.await.unwrap()).unwrap_or_default()
    }

    /// Asks once a second, as an open page does, until `time` is over.
    async fn open(&self, path: &str, time: Duration) {
        let poll = async {
            loop {
                self.get(path).await;
                sleep(SECOND).await;
            }
        };
        // The time limit closes the page.
        let _closed = timeout(time, poll).await;
    }

    async fn is_live(&self) -> bool {
        let update = self.get("/locks").await;
        let age = update.get("ageMs").and_then(Value::as_u64).unwrap();
        update.get("error").unwrap().is_null() && age <= 1_000
    }

    /// The number of scans for locks, and for marks.
    fn scans(&self) -> (u32, u32) {
        let count = |count: &AtomicU32| count.load(Ordering::Relaxed);
        (
            count(&self.backend.lists),
            count(&self.backend.lists_of_marks),
        )
    }
}

#[tokio::test(start_paused = true)]
async fn open_pages_share_scans_and_pause_for_five_seconds_at_most() {
    let site = Site::new();
    let tabs = (0..20).map(async |tab| {
        sleep(Duration::from_millis(130) * tab).await;
        site.open("/locks", OPEN - SCAN * 2).await
    });
    join_all(tabs).await;
    assert!((85..=100).contains(&site.scans().0), "{:?}", site.scans());
}

#[tokio::test(start_paused = true)]
async fn several_slow_scans_in_a_row_cause_no_pause() {
    let site = Site::new();
    site.backend.is_fast.store(true, Ordering::Relaxed);
    site.open("/locks", SECOND * 5).await;
    sleep(SECOND).await;
    site.backend.is_fast.store(false, Ordering::Relaxed);
    let before = site.scans().0;
    while site.scans().0 < before + 3 {
        sleep(SECOND).await;
        assert!(!site.is_live().await);
    }
    site.backend.is_fast.store(true, Ordering::Relaxed);
    site.open("/locks", SCAN + SECOND).await;
    assert!(site.is_live().await);
}

#[tokio::test(start_paused = true)]
async fn the_timeouts_of_an_outage_cause_no_pause() {
    let site = Site::new();
    site.backend.is_fast.store(true, Ordering::Relaxed);
    site.open("/locks", SECOND * 5).await;
    site.backend.is_down.store(true, Ordering::Relaxed);
    site.open("/locks", SECOND * 60).await;
    assert!(site.scans().0 >= 20, "{:?}", site.scans());
    let update = site.get("/locks").await;
    assert_eq!(update["error"], "no reply");
    assert!(update["ageMs"].as_u64() >= Some(60_000), "{update}");
    site.backend.is_down.store(false, Ordering::Relaxed);
    site.open("/locks", SCAN + SECOND).await;
    assert!(site.is_live().await);
}

#[tokio::test(start_paused = true)]
async fn a_scan_counts_even_if_its_page_is_closed() {
    let site = Site::new();
    for _ in 0..OPEN.as_secs() * 4 {
        site.open("/locks", SECOND / 4).await;
    }
    assert!((85..=101).contains(&site.scans().0), "{:?}", site.scans());
}

#[tokio::test(start_paused = true)]
async fn lists_of_marks_have_pauses_too() {
    let site = Site::new();
    site.open("/interrupted", OPEN).await;
    assert!((85..=101).contains(&site.scans().1), "{:?}", site.scans());
}

#[tokio::test(start_paused = true)]
async fn clicks_during_an_outage_cause_no_pause() {
    let site = Site::new();
    site.backend.is_fast.store(true, Ordering::Relaxed);
    site.backend.is_down.store(true, Ordering::Relaxed);
    let outage = SECOND * 12;
    tokio::join!(
        site.open("/locks", outage),
        site.open("/interrupted", outage)
    );
    site.backend.is_down.store(false, Ordering::Relaxed);
    site.open("/locks", SCAN + SECOND).await;
    assert!(site.is_live().await);
    let marks = timeout(SECOND, site.get("/interrupted")).await.unwrap();
    assert_eq!(marks["keys"], serde_json::json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_click_does_not_wait_for_the_pause_of_an_open_page() {
    let site = Site::new();
    site.open("/locks", SCAN * 2).await;
    site.open("/interrupted", SCAN).await;
    assert_eq!(site.scans(), (1, 1));
}
