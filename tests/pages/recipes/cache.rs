//! "Prevent a cache stampede" and "Serve stale data while one caller refreshes".

use std::time::Duration;

use lockruntime::LockManager;
use lockruntime::testing::TestLocks;
use tests::logs::ThreadLog;
use tests::server::{Settings, lock_url};
use tests::{RedisServer, tidy, timing};
use tokio::task::JoinSet;
use tracing::Instrument;

use super::code::Failure;
use super::products::{self, Outcome, Product, ProductError};
use super::state::{AppState, Shared};
use super::{CROWD, Service, assert_all, end, finish, patient};

macro_rules! on_each_backend {
    ($rule:ident, $check:ident) => {
        mod $rule {
            use super::{Service, $check};

            #[tokio::test]
            async fn on_redis() {
                let (_redis, service) = Service::on_redis().await;
                $check(&service).await;
            }

            #[tokio::test]
            async fn on_postgres() {
                let (_server, service) = Service::on_postgres().await;
                $check(&service).await;
            }

            #[tokio::test]
            async fn on_a_quorum() {
                let (_masters, service) = Service::on_quorum().await;
                $check(&service).await;
            }
        }
    };
}

fn describe(outcome: Outcome) -> Result<String, Failure> {
    match outcome {
        Ok(product) => Ok(product.name),
        Err(ProductError::NotFound) => Err("not found".into()),
        Err(ProductError::Unavailable(cause)) => Err(cause.into()),
    }
}

async fn product(state: AppState) -> Result<String, Failure> {
    describe(products::product(&state, 1).await)
}

async fn product_or_stale(state: AppState) -> Result<String, Failure> {
    describe(products::product_or_stale(&state, 1).await)
}

fn keep_old_copy(world: &Shared, id: u64) {
    let old = Product {
        name: "old".into(),
        cents: 1,
    };
    world.get().copies.insert(id, Ok(old));
}

async fn check_crowd(service: &Service) {
    assert_all(&service.run_crowd(product).await, Ok("product 1"));
    assert_eq!(service.world.get().calls, 1);
}

#[tokio::test]
async fn a_crowd_calls_the_origin_once_and_again_after_an_invalidation() {
    let (redis, service) = Service::on_redis().await;
    check_crowd(&service).await;
    service.world.get().origin = ", edited".into();
    service.world.get().cache.clear();
    assert_all(
        &finish(service.start(20, product)).await,
        Ok("product 1, edited"),
    );
    assert_eq!(service.world.get().calls, 2);
    end(&redis).await;
}

#[tokio::test]
async fn a_crowd_calls_the_origin_once_on_postgres() {
    let (_server, service) = Service::on_postgres().await;
    check_crowd(&service).await;
}

#[tokio::test]
async fn a_crowd_calls_the_origin_once_on_a_quorum() {
    let (_masters, service) = Service::on_quorum().await;
    check_crowd(&service).await;
}

#[tokio::test]
async fn a_crowd_shares_the_failure_of_the_origin_until_its_short_ttl_ends() {
    let (redis, service) = Service::on_redis().await;
    service.world.get().fails = true;
    assert_all(&service.run_crowd(product).await, Err("the origin failed"));
    assert_eq!(service.world.get().calls, 1);
    let (_, ttl) = service.world.get().cache.remove(&1).unwrap();
    assert_eq!(ttl, Duration::from_secs(1));
    service.world.get().fails = false;
    assert_all(&finish(service.start(20, product)).await, Ok("product 1"));
    assert_eq!(service.world.get().calls, 2);
    end(&redis).await;
}

#[tokio::test]
async fn a_value_can_be_larger_than_a_stored_result() {
    let (redis, service) = Service::on_redis().await;
    service.world.get().origin = " ".repeat(300 << 10);
    let length = async |state| Ok(product(state).await?.len());
    for answer in service.run_crowd(length).await {
        assert_eq!(answer, Ok("product 1".len() + (300 << 10)));
    }
    assert_eq!(service.world.get().calls, 1);
    end(&redis).await;
}

#[tokio::test]
async fn the_cache_is_filled_although_all_clients_disconnect() {
    let (redis, service) = Service::on_redis().await;
    service.world.hold_replies();
    let mut callers = service.start(20, product);
    service.world.until_calls(1).await;
    callers.shutdown().await;
    service.world.send_replies();
    let world = &service.world;
    world.until("the fill", |it| !it.cache.is_empty()).await;
    end(&redis).await;
    assert_eq!(service.world.get().calls, 1);
}

#[tokio::test]
async fn each_instance_loads_once_while_redis_is_dead_or_paused() {
    for stop in [RedisServer::kill, RedisServer::pause] {
        let (_redis, service) = Service::in_outage(stop).await;
        // The cache may be on the same server.
        service.world.get().is_cache_down = true;
        service.world.hold_replies();
        let callers = service.start(CROWD, product);
        service.world.until_calls(2).await;
        service.world.send_replies();
        assert_all(&finish(callers).await, Ok("product 1"));
        assert_eq!(service.world.get().calls, 2);
    }
}

async fn check_cache_outage(service: &Service) {
    service.world.get().is_cache_down = true;
    service.world.hold_replies();
    let mut clients = JoinSet::new();
    for state in &service.instances {
        let state = state.clone();
        // Each client asks again at once, so an instance that has loaded wants the lock again.
        clients.spawn(async move {
            for _ in 0..5 {
                assert_eq!(product(state.clone()).await.unwrap(), "product 1");
            }
        });
    }
    service.until_contended(2).await;
    service.world.send_replies();
    finish(clients).await;
    assert_eq!(service.world.get().calls, 10);
}

/// The second instance is shut down while it waits for the first one's load.
async fn check_shutdown(service: &Service) {
    service.world.hold_replies();
    let holder = service.start(1, product);
    service.world.until_calls(1).await;
    let waiting = &service.instances[1];
    let callers: JoinSet<_> = (0..50).map(|_| product(waiting.clone())).collect();
    service.until_contended(2).await;
    waiting.locks.shutdown(timing::timeout()).await;
    service.world.until_calls(2).await;
    service.world.send_replies();
    for answer in finish(callers).await {
        assert_eq!(answer.unwrap(), "product 1");
    }
    assert_all(&finish(holder).await, Ok("product 1"));
    assert_eq!(service.world.get().calls, 2);
}

on_each_backend!(no_request_fails_while_the_cache_is_down, check_cache_outage);
on_each_backend!(
    an_instance_that_is_shut_down_in_the_queue_serves_its_callers,
    check_shutdown
);

#[tokio::test(start_paused = true)]
async fn no_request_fails_while_the_cache_is_down_and_the_queue_outlasts_the_wait() {
    let locks = TestLocks::new();
    let processes = [(); 4].map(|()| locks.another_process());
    let world = Shared::default();
    world.get().is_cache_down = true;
    world.hold_replies();
    let states = processes
        .each_ref()
        .map(|it| AppState::new(it.manager().clone(), &world));
    let callers: JoinSet<_> = states.into_iter().map(product).collect();
    // The first load times out after 8 s, and two instances are still in the queue after 10 s.
    timing::pass(Duration::from_secs(11)).await;
    assert_eq!(world.get().calls, 4);
    world.send_replies();
    let answers = finish(callers).await;
    assert_eq!(answers.iter().filter(|answer| answer.is_ok()).count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_hangs_fails_no_request_and_keeps_no_lock() {
    let locks = TestLocks::new();
    let world = Shared::default();
    world.get().does_cache_hang = true;
    let state = AppState::new(locks.manager().clone(), &world);
    let answer = timing::soon("the request ends", product_or_stale(state)).await;
    assert_eq!(answer.unwrap(), "product 1");
    let lock = locks.manager().lock("cache:product:1");
    drop(lock.try_acquire().await.unwrap());
}

#[tokio::test]
async fn a_lost_lock_cancels_no_load() {
    let (mut redis, service) = Service::on_redis().await;
    service.world.hold_replies();
    let caller = service.start(1, product);
    service.world.until_calls(1).await;
    redis.kill();
    redis.restart();
    service.until_lost().await;
    service.world.send_replies();
    assert_all(&finish(caller).await, Ok("product 1"));
    let world = service.world.get();
    assert_eq!((world.calls, world.finished_loads), (1, 1));
}

/// The runtime stands for a worker of actix-web whose only client has disconnected.
#[tokio::test]
async fn callers_get_their_value_although_the_runtime_of_the_load_stops() {
    let world = Shared::default();
    let state = AppState::new(LockManager::memory(), &world);
    let mut worker = tokio::runtime::Builder::new_multi_thread();
    let worker = worker.worker_threads(1).enable_all().build().unwrap();
    world.hold_replies();
    worker.spawn(product(state.clone()));
    world.until_calls(1).await;
    let callers: JoinSet<_> = (0..3).map(|_| product(state.clone())).collect();
    // The load has read the cache too.
    world.until("all join", |it| it.reads == 5).await;
    worker.shutdown_background();
    world.until_calls(2).await;
    world.send_replies();
    for answer in finish(callers).await {
        assert_eq!(answer.unwrap(), "product 1");
    }
    assert_eq!(world.get().calls, 2);
}

#[tokio::test]
async fn the_load_runs_in_the_span_of_its_request() {
    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry());
    let world = Shared::default();
    let request = product(AppState::new(LockManager::memory(), &world));
    request
        .instrument(tracing::info_span!("request"))
        .await
        .unwrap();
    assert_eq!(world.get().load_spans, [Some("request")]);
}

#[tokio::test]
async fn a_wrong_password_is_logged_and_fails_no_request() {
    let redis = RedisServer::with(Settings::default().password("right"));
    let service = Service::with(|| patient(&lock_url(":wrong@", &redis.address())));
    let log = ThreadLog::start();
    service.world.hold_replies();
    let callers = service.start(20, product);
    service.world.until_calls(2).await;
    service.world.send_replies();
    assert_all(&finish(callers).await, Ok("product 1"));
    assert_eq!(service.world.get().calls, 2);
    let lines = log.lines().concat();
    assert!(lines.contains("fails until this is fixed"), "{lines}");
}

#[tokio::test]
async fn the_handler_serves_each_id_its_own_product_or_a_404_and_hides_errors() {
    let (redis, service) = Service::on_redis().await;
    let router = axum::Router::new().route("/products/{id}", axum::routing::get(products::show));
    let addresses = service.serve(&router).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let get = |address: &String, id: u64| {
        let request = client.get(format!("http://{address}/products/{id}")).send();
        async move {
            let response = request.await.unwrap();
            let status = response.status().as_u16();
            (id, status, response.text().await.unwrap())
        }
    };
    service.world.hold_replies();
    let clients = addresses.iter().cycle().zip(0..30);
    let clients: JoinSet<_> = clients.map(|(it, place)| get(it, place % 3)).collect();
    service.world.until_calls(3).await;
    service.world.send_replies();
    for (id, status, text) in finish(clients).await {
        let json = format!(r#"{{"name":"product {id}","cents":990}}"#);
        assert_eq!((status, text), (200, json));
    }
    assert_eq!(service.world.get().calls, 3);
    for address in &addresses {
        assert_eq!(get(address, 404).await, (404, 404, String::new()));
    }
    assert_eq!(service.world.get().calls, 4);
    service.world.get().fails = true;
    assert_eq!(get(&addresses[0], 4).await, (4, 503, String::new()));
    end(&redis).await;
}

#[tokio::test(start_paused = true)]
async fn many_instances_outwait_a_slow_origin_and_share_the_timeout_of_one_that_hangs() {
    for (seconds, expected) in [(7, Ok("product 1")), (9, Err("timed out"))] {
        let locks = TestLocks::new();
        let processes = [(); 20].map(|()| locks.another_process());
        let world = Shared::default();
        let states = processes
            .iter()
            .map(|it| AppState::new(it.manager().clone(), &world));
        world.hold_replies();
        let callers: JoinSet<_> = states.map(product).collect();
        timing::pass(Duration::from_secs(seconds)).await;
        world.send_replies();
        for answer in finish(callers).await {
            assert_all(&[answer.map_err(|error| error.to_string())], expected);
        }
        assert_eq!(world.get().calls, 1);
    }
}

#[tokio::test]
async fn a_crowd_gets_the_stale_value_while_one_caller_refreshes() {
    let (redis, service) = Service::on_redis().await;
    keep_old_copy(&service.world, 1);
    service.world.hold_replies();
    let answers = finish(service.start(CROWD, product_or_stale)).await;
    assert_all(&answers, Ok("old"));
    service.world.send_replies();
    let world = &service.world;
    world.until("the refresh", |it| !it.cache.is_empty()).await;
    assert_all(
        &finish(service.start(2, product_or_stale)).await,
        Ok("product 1"),
    );
    end(&redis).await;
    assert_eq!(world.get().calls, 1);
}

#[tokio::test]
async fn a_failed_refresh_keeps_the_stale_value_and_spares_the_origin() {
    let (redis, service) = Service::on_redis().await;
    keep_old_copy(&service.world, 1);
    service.world.get().fails = true;
    for _ in 0..5 {
        assert_all(
            &finish(service.start(20, product_or_stale)).await,
            Ok("old"),
        );
        service.world.until_calls(1).await;
        tidy::gone(&redis).await;
    }
    assert_eq!(service.world.get().calls, 1);
}

#[tokio::test]
async fn an_outage_serves_the_stale_value_or_else_the_origin() {
    let (_redis, service) = Service::in_outage(RedisServer::kill).await;
    keep_old_copy(&service.world, 1);
    assert_all(
        &finish(service.start(20, product_or_stale)).await,
        Ok("old"),
    );
    service.world.get().copies.clear();
    assert_all(
        &finish(service.start(2, product_or_stale)).await,
        Ok("product 1"),
    );
}

#[tokio::test]
async fn a_deleted_product_is_not_served_from_its_copy() {
    let world = Shared::default();
    let state = AppState::new(LockManager::memory(), &world);
    keep_old_copy(&world, 404);
    let ask = async || describe(products::product_or_stale(&state, 404).await);
    assert_eq!(ask().await.unwrap(), "old");
    world.until("the refresh", |it| !it.cache.is_empty()).await;
    assert_eq!(ask().await.unwrap_err().to_string(), "not found");
    world.get().cache.clear();
    assert_eq!(ask().await.unwrap_err().to_string(), "not found");
}

#[tokio::test(start_paused = true)]
async fn a_crawler_of_stale_values_starts_a_limited_number_of_refreshes() {
    let locks = TestLocks::new();
    let world = Shared::default();
    let state = AppState::new(locks.manager().clone(), &world);
    world.hold_replies();
    for id in 0..1_000 {
        keep_old_copy(&world, id);
        let outcome = products::product_or_stale(&state, id).await;
        assert_eq!(describe(outcome).unwrap(), "old");
    }
    assert_eq!(world.get().calls, 32);
}

#[tokio::test(start_paused = true)]
async fn loads_of_uncached_products_do_not_use_up_the_limit_on_refreshes() {
    let locks = TestLocks::new();
    let world = Shared::default();
    let state = AppState::new(locks.manager().clone(), &world);
    world.hold_replies();
    for id in 100..200 {
        let state = state.clone();
        tokio::spawn(async move { products::product_or_stale(&state, id).await });
    }
    world.until_calls(100).await;
    keep_old_copy(&world, 1);
    assert_eq!(product_or_stale(state.clone()).await.unwrap(), "old");
    timing::pass(Duration::from_secs(1)).await;
    assert_eq!(world.get().calls, 101);
    world.send_replies();
    timing::pass(Duration::from_secs(1)).await;
    assert_eq!(product_or_stale(state).await.unwrap(), "product 1");
}

#[tokio::test]
async fn a_refresh_and_a_request_share_one_load_in_an_outage() {
    let (_redis, service) = Service::in_outage(RedisServer::kill).await;
    let state = &service.instances[0];
    keep_old_copy(&service.world, 1);
    // Otherwise a second load could find the first one's entry, and wouldn't be counted.
    service.world.get().is_cache_down = true;
    service.world.hold_replies();
    assert_eq!(product_or_stale(state.clone()).await.unwrap(), "old");
    service.world.until_calls(1).await;
    let reads = service.world.get().reads;
    let request = service.start(1, product);
    service.world.until("a miss", |it| it.reads > reads).await;
    service.world.send_replies();
    assert_all(&finish(request).await, Ok("product 1"));
    assert_eq!(service.world.get().calls, 1);
}

#[lockruntime::distributed_lock(key = "product:<id>")]
async fn reserve(state: &AppState, id: u64) -> Result<String, Failure> {
    describe(products::product(state, id).await)
}

#[tokio::test(start_paused = true)]
async fn a_function_that_locks_its_product_reads_the_cache_without_waiting_for_itself() {
    let locks = TestLocks::new();
    let state = AppState::new(locks.manager().clone(), &Shared::default());
    let reserved = state.locks.scope(reserve(&state, 1));
    // This is virtual time, and half of the recipe's `wait`.
    let reserved = tokio::time::timeout(Duration::from_secs(5), reserved).await;
    assert_eq!(reserved.unwrap().unwrap(), "product 1");
}
