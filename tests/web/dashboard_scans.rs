//! How often the dashboard scans a backend on which that is slow, in virtual time.

#![expect(
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use futures_util::StreamExt;
use futures_util::future::join_all;
use lockruntime::BackendError;
use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BoxFuture, Capabilities, HeartbeatReply,
    HeartbeatRequest, InterruptedList, Inventory, Listing, Notifier, ReleaseRequest, Released,
    RenewRequest, Renewed, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::testing::TestLocks;
use lockruntime::web::Dashboard;
use tokio::time::{Instant, sleep, timeout};
use tower_service::Service;

const SCAN: Duration = Duration::from_secs(2);
/// A tenth of this time is enough for 50 scans.
const OPEN: Duration = Duration::from_secs(1_000);

/// A backend that only has lists, and counts them.
#[derive(Debug, Default)]
struct Slow {
    lists: AtomicU32,
    lists_of_marks: AtomicU32,
}

fn scan<T: Default>(count: &AtomicU32) -> BoxFuture<Result<T, BackendError>> {
    count.fetch_add(1, Ordering::Relaxed);
    Box::pin(async {
        sleep(SCAN).await;
        Ok(T::default())
    })
}

impl Backend for Slow {
    fn list(&self, _: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        scan(&self.lists)
    }

    fn list_interrupted(&self, _: Listing) -> BoxFuture<Result<InterruptedList, BackendError>> {
        scan(&self.lists_of_marks)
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

    /// Reads a response until it ends or `time` is over, and returns the number of updates in it.
    async fn open(&self, path: &str, time: Duration) -> u32 {
        let mut updates = 0;
        let read = async {
            let request = axum::http::Request::get(path).body(Body::empty()).unwrap();
            let response = self.router.clone().call(request).await.unwrap();
            let mut body = response.into_body().into_data_stream();
            while let Some(part) = body.next().await {
                updates += u32::from(part.unwrap().starts_with(b"data:"));
            }
        };
        // The time limit closes the page.
        let _closed = timeout(time, read).await;
        updates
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
async fn open_pages_share_scans_that_take_a_tenth_of_the_time() {
    let site = Site::new();
    let tabs = (0..20).map(async |tab| {
        sleep(Duration::from_millis(130) * tab).await;
        site.open("/live", OPEN - SCAN * 2).await
    });
    let updates = join_all(tabs).await;
    assert_eq!(site.scans(), (50, 0));
    assert_eq!(updates, [50; 20]);
}

#[tokio::test(start_paused = true)]
async fn a_scan_counts_even_if_its_page_is_closed() {
    let site = Site::new();
    for _ in 0..OPEN.as_secs() {
        site.open("/live", Duration::from_secs(1)).await;
    }
    assert!((45..=51).contains(&site.scans().0), "{:?}", site.scans());
}

#[tokio::test(start_paused = true)]
async fn lists_of_marks_count_towards_the_same_tenth() {
    let site = Site::new();
    let click = async {
        let start = Instant::now();
        while start.elapsed() < OPEN {
            site.open("/interrupted", OPEN - start.elapsed()).await;
        }
    };
    tokio::join!(site.open("/live", OPEN), click);
    let (locks, marks) = site.scans();
    assert!(locks + marks <= 52, "{locks} and {marks}");
    assert!(locks >= 10 && marks >= 10, "{locks} and {marks}");
}

#[tokio::test(start_paused = true)]
async fn a_click_does_not_wait_for_the_pause_of_an_open_page() {
    let site = Site::new();
    site.open("/live", SCAN * 2).await;
    site.open("/interrupted", SCAN * 2).await;
    assert_eq!(site.scans(), (1, 1));
}
