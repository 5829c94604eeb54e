//! The page "Recipes". Its code runs on two managers with real servers, while `state.rs` imitates
//! the reader's side. A client that disconnects is an aborted task, unless a test uses HTTP.

mod cache;
mod cache_example;
mod code;
mod customers;
mod indexes;
mod migrations;
mod partner;
#[path = "../../../examples/cache/products.rs"]
mod products;
mod sale;
mod state;
mod tokens;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use lockruntime::{Event, LockManager, LockManagerBuilder};
use tests::masters::Masters;
use tests::page::Page;
use tests::postgres::{self, DATABASE, PostgresServer};
use tests::server::manager_builder;
use tests::{RedisServer, calls, logs, tidy, timing};
use tokio::task::JoinSet;

use code::Failure;
use state::{AppState, Shared};

const SALE_RECIPE: &str = include_str!("../../../examples/recipes/flash_sale.md");
const INDEX_RECIPE: &str = include_str!("../../../examples/recipes/concurrent_index.md");
const TOKEN_RECIPE: &str = include_str!("../../../examples/recipes/refresh_token.md");
const CROWD: usize = 1_000;

/// What a caller got, with an error as its text.
type Answer<T> = Result<T, String>;

/// Two instances of the reader's service.
struct Service {
    instances: [AppState; 2],
    world: Shared,
    /// How many calls have found their lock held.
    contended: Arc<AtomicUsize>,
    acquired: Arc<AtomicUsize>,
    lost: Arc<AtomicUsize>,
}

/// Nothing expires, and a busy machine's slow reply doesn't count as an outage.
fn patient(url: &str) -> LockManagerBuilder {
    calls::patient(manager_builder(url))
        .heartbeat(timing::heartbeat())
        .release_timeout(timing::timeout())
}

impl Service {
    fn with(builder: impl Fn() -> LockManagerBuilder) -> Self {
        let world = Shared::default();
        let contended = Arc::new(AtomicUsize::new(0));
        let acquired = Arc::new(AtomicUsize::new(0));
        let lost = Arc::new(AtomicUsize::new(0));
        let instances = [(); 2].map(|()| {
            let contended = Arc::clone(&contended);
            let acquired = Arc::clone(&acquired);
            let lost = Arc::clone(&lost);
            let builder = builder().on_event(move |event| {
                if let Event::Busy { .. } | Event::Waiting { joined: true, .. } = event {
                    contended.fetch_add(1, SeqCst);
                } else if let Event::Acquired { .. } = event {
                    acquired.fetch_add(1, SeqCst);
                } else if let Event::Lost { .. } = event {
                    lost.fetch_add(1, SeqCst);
                }
            });
            AppState::new(builder.build().unwrap(), &world)
        });
        Self {
            instances,
            world,
            contended,
            acquired,
            lost,
        }
    }

    async fn connect(builder: impl Fn() -> LockManagerBuilder) -> Self {
        let service = Self::with(builder);
        for instance in &service.instances {
            calls::connect(&instance.locks).await;
        }
        service
    }

    async fn on_redis() -> (RedisServer, Self) {
        let redis = RedisServer::start();
        let service = Self::connect(|| patient(&redis.url())).await;
        (redis, service)
    }

    /// Both instances have reached a Redis, which is then killed or paused.
    async fn in_outage(stop: fn(&mut RedisServer)) -> (RedisServer, Self) {
        let mut redis = RedisServer::start();
        let service = Self::connect(|| manager_builder(&redis.url())).await;
        stop(&mut redis);
        (redis, service)
    }

    async fn on_postgres() -> (PostgresServer, Self) {
        let server = PostgresServer::start(&[]);
        let url = postgres::url(&server.address(), DATABASE);
        (server, Self::connect(|| patient(&url)).await)
    }

    async fn on_quorum() -> (Masters, Self) {
        let masters = Masters::start(3);
        let service = Self::with(|| patient(&masters.url()));
        for instance in &service.instances {
            masters.connect(&instance.locks).await;
        }
        (masters, service)
    }

    /// Starts callers on both instances. They have no `scope`, so a recipe must bring its own.
    fn start<T, F>(&self, count: usize, call: impl Fn(AppState) -> F) -> JoinSet<Answer<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let instances = self.instances.iter().cycle().take(count);
        let calls = instances.map(|state| call(state.clone()));
        calls
            .map(|call| async { call.await.map_err(|error| error.to_string()) })
            .collect()
    }

    async fn until_contended(&self, count: usize) {
        let is_reached = || self.contended.load(SeqCst) >= count;
        timing::until("callers find the lock held", timing::timeout(), is_reached).await;
    }

    async fn until_lost(&self) {
        let is_lost = || self.lost.load(SeqCst) > 0;
        timing::until("a lock is lost", timing::timeout(), is_lost).await;
    }

    /// Holds the replies until all callers have joined, and both instances have tried the lock.
    async fn run_crowd<T, F>(&self, call: impl Fn(AppState) -> F) -> Vec<Answer<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
    {
        let acquired_before = self.acquired.load(SeqCst);
        self.world.hold_replies();
        let callers = self.start(CROWD, call);
        self.world.until("all miss", |it| it.reads >= CROWD).await;
        self.until_contended(1).await;
        self.world.send_replies();
        let answers = finish(callers).await;
        // These managers tolerate slow replies, so only a count shows a flood of the backend.
        // Each instance gets the lock once. Before that, it may be refused once, and then queue.
        assert_eq!(self.acquired.load(SeqCst) - acquired_before, 2);
        assert!(self.contended.load(SeqCst) <= 2 * 2);
        answers
    }

    /// Serves each instance without our layer, and returns the addresses.
    async fn serve(&self, router: &axum::Router<AppState>) -> Vec<String> {
        let mut addresses = Vec::new();
        for state in &self.instances {
            let app = router.clone().with_state(state.clone());
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            tokio::spawn(axum::serve(listener, app).into_future());
        }
        addresses
    }

    /// Starts the first instance's shutdown while replies are held, and then sends them.
    async fn deploy(&self) {
        let locks: &LockManager = &self.instances[0].locks;
        let reply = async {
            locks.shutdown_requested().await;
            timing::pass(timing::moment()).await;
            self.world.send_replies();
        };
        let shutdown = async {
            locks.shutdown(timing::timeout()).await;
            assert_eq!(self.world.get().held_from, None, "it didn't wait");
        };
        tokio::join!(shutdown, reply);
    }
}

async fn finish<T: 'static>(callers: JoinSet<T>) -> Vec<T> {
    timing::soon("all callers have an answer", callers.join_all()).await
}

#[track_caller]
fn assert_all(answers: &[Answer<String>], expected: Result<&str, &str>) {
    assert!(!answers.is_empty());
    for answer in answers {
        assert_eq!(answer.as_deref().map_err(String::as_str), expected);
    }
}

/// Returns the page's inline code that starts with these words.
fn find_code(start: &str) -> &'static str {
    let mut spans = [TOKEN_RECIPE, INDEX_RECIPE]
        .into_iter()
        .flat_map(|page| page.split('`'));
    let found = spans.find(|code| code.starts_with(start));
    found.unwrap_or_else(|| panic!("the page lacks {start}"))
}

/// The tests share the page's keys and one log, so this doesn't count warnings.
async fn end(redis: &RedisServer) {
    tidy::gone(redis).await;
    // Another test of this suite starts a campaign without timers on purpose.
    let mut panics = logs::panics();
    panics.retain(|panic| !panic.contains("timers are disabled"));
    assert_eq!(panics, [""; 0]);
}

#[test]
fn the_code_of_the_recipes_is_tested() {
    Page::read("lockruntime/src/docs/guide/recipes.md")
        .excerpt("examples/cache/products.rs", "let lock = state", 11)
        .file("tests/pages/recipes/code.rs")
        .file("tests/pages/patterns.rs")
        .file("tests/pages/guide/code/transfer.rs")
        .file("tests/pages/guide/services/payments/mod.rs")
        .file("tests/kit/bin/script.rs")
        .assert_same();
    Page::read("examples/recipes/deposit.md")
        .file("tests/pages/guide/snippets.rs")
        .assert_same();
    Page::read("examples/recipes/refresh_token.md")
        .file("tests/pages/recipes/code.rs")
        .assert_same();
    Page::read("examples/recipes/provider_customer.md")
        .file("tests/pages/recipes/code.rs")
        .assert_same();
}
