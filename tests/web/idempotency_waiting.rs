//! Duplicates that wait for the first response, on two instances: one of each framework.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use lockruntime::{Event, LockManager};
use tests::postgres::{PostgresServer, url};
use tests::{RedisServer, calls, timing};
use tokio::sync::watch;

use crate::idempotency_site::{Call, FRAMEWORKS, Reply, Seen, Settings, Site};

/// A service that stores only 2xx, and whose clients don't retry a 409.
struct Service {
    sites: Vec<Site>,
    managers: Vec<LockManager>,
    /// How many requests have found their key busy.
    busy: Arc<AtomicUsize>,
    may_finish: watch::Sender<bool>,
}

impl Service {
    async fn start(url: &str, wait: Duration) -> Self {
        let settings = Settings {
            store_if: Some(|status, _| (200..300).contains(&status)),
            wait: Some(wait),
            ..Settings::default()
        };
        let mut service = Self {
            sites: Vec::new(),
            managers: Vec::new(),
            busy: Arc::default(),
            may_finish: watch::Sender::new(false),
        };
        for framework in FRAMEWORKS {
            let busy = Arc::clone(&service.busy);
            let builder = calls::patient(LockManager::builder().url(url)).on_event(move |event| {
                if let Event::Busy { .. } = event {
                    busy.fetch_add(1, Ordering::SeqCst);
                }
            });
            let locks = builder.build().expect("a valid URL");
            calls::connect(&locks).await;
            service.managers.push(locks.clone());
            let may_finish = service.may_finish.clone();
            let handler = move |seen| handle(seen, may_finish.subscribe());
            service
                .sites
                .push(Site::start(framework, locks, settings, handler).await);
        }
        service
    }

    fn runs(&self) -> usize {
        self.sites.iter().map(Site::runs).sum()
    }

    /// Sends a request whose handler will end in this way, and waits until that has started.
    async fn first(&self, end: &str) -> Call {
        let site = self.sites.first().expect("two sites");
        let runs = site.runs();
        let call = site.send("/", "k", &[&format!("end: {end}")], "").await;
        site.until_runs(runs + 1).await;
        call
    }

    /// Sends requests with the same key to both instances, and waits until all have found it busy.
    async fn duplicates(&self, count: usize, body: &str) -> Vec<Call> {
        self.busy.store(0, Ordering::SeqCst);
        let sites = self.sites.iter().cycle().take(count);
        let calls = join_all(sites.map(|site| site.send("/", "k", &[], body))).await;
        let all_wait = || self.busy.load(Ordering::SeqCst) == count;
        timing::until("the duplicates wait", timing::timeout(), all_wait).await;
        calls
    }
}

async fn handle(seen: Seen, mut may_finish: watch::Receiver<bool>) -> Reply {
    may_finish.wait_for(|may| *may).await.expect("a sender");
    match seen.header("end") {
        // without the panic hook, whose record other tests check
        "panic" => std::panic::resume_unwind(Box::new("a bug")),
        "declined" => Reply::whole(402, "declined"),
        _ => Reply::whole(201, "paid"),
    }
}

#[tokio::test]
async fn fifty_duplicates_get_the_first_response_from_one_run_on_redis_and_on_postgres() {
    let redis = RedisServer::start();
    let postgres = PostgresServer::start(&[]);
    postgres.create("waiting");
    for url in [redis.url(), url(&postgres.address(), "waiting")] {
        let service = Service::start(&url, timing::long_wait()).await;
        let first = service.first("paid").await;
        let duplicates = service.duplicates(50, "").await;
        let others = service.duplicates(2, "another body").await;
        service.may_finish.send_replace(true);
        first.whole().await.assert_fresh(201);
        for duplicate in duplicates {
            duplicate.whole().await.assert_replay(201, "paid");
        }
        for other in others {
            other.whole().await.assert_problem(422, "other-request");
        }
        assert_eq!(service.runs(), 1);
    }
}

#[tokio::test]
async fn if_nothing_is_stored_a_waiting_duplicate_gets_409_and_only_a_retry_runs() {
    for end in ["declined", "panic"] {
        let redis = RedisServer::start();
        let service = Service::start(&redis.url(), Duration::MAX).await;
        let _first = service.first(end).await;
        let duplicates = service.duplicates(10, "").await;
        service.may_finish.send_replace(true);
        for duplicate in duplicates {
            duplicate.whole().await.assert_problem(409, "lock-busy");
        }
        assert_eq!(service.runs(), 1);
        service.first("paid").await.whole().await.assert_fresh(201);
    }
}

#[tokio::test]
async fn a_duplicate_gets_409_when_its_wait_is_over_or_the_backend_fails() {
    for (wait, fails) in [(timing::moment(), false), (Duration::MAX, true)] {
        let mut redis = RedisServer::start();
        let service = Service::start(&redis.url(), wait).await;
        let _first = service.first("paid").await;
        let duplicates = service.duplicates(2, "").await;
        if fails {
            redis.kill();
        }
        for duplicate in duplicates {
            let refused = duplicate.whole().await;
            refused.assert_problem(409, "lock-busy");
            assert_eq!(refused.header("retry-after"), Some("1"));
        }
        assert_eq!(service.runs(), 1);
    }
}

#[tokio::test]
async fn a_waiting_duplicate_does_not_hold_up_a_shutdown() {
    let redis = RedisServer::start();
    let service = Service::start(&redis.url(), Duration::MAX).await;
    let first = service.first("paid").await;
    let duplicates = service.duplicates(2, "").await;
    let managers = service.managers.iter();
    let shutdowns = join_all(managers.map(|locks| locks.shutdown(timing::long_wait())));
    let clients = async {
        for duplicate in duplicates {
            duplicate.whole().await.assert_problem(409, "lock-busy");
        }
        service.may_finish.send_replace(true);
        first.whole().await.assert_fresh(201);
    };
    tokio::join!(shutdowns, clients);
}
