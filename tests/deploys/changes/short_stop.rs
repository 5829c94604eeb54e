//! Follows "With a short stop" from Redis to PostgreSQL, for a service behind `IdempotencyKeys`.
//! The order of the steps and their commands come from the page.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, Request, StatusCode, request::Parts};
use axum::{Router, routing::post};
use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockManager, OnInterrupted};
use tests::lockctl::{Output, lockctl};
use tests::postgres::{self, PostgresServer};
use tests::server::manager_builder;
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, timing};
use tower_service::Service;

use super::{DAY, SECOND};

const PAGE: &str = include_str!("../../../lockruntime/src/docs/recovery.md");

type Reply = (StatusCode, HeaderMap, Bytes);

struct Instance {
    locks: LockManager,
    app: Router,
}

impl Instance {
    fn start(url: &str, charges: &Arc<AtomicU32>) -> Self {
        let builder = manager_builder(url).lease(timing::long_lease());
        let locks = builder.build().unwrap();
        let charges = Arc::clone(charges);
        let pay = async move || {
            let number = charges.fetch_add(1, Ordering::SeqCst);
            let location = [("location", format!("/receipts/{number}"))];
            // The body isn't UTF-8.
            (StatusCode::CREATED, location, (!number).to_be_bytes())
        };
        let user = |_: &Parts| Some("ana".to_owned());
        let layer =
            IdempotencyKeys::per_user(locks.clone(), DAY, user).on_interrupted(OnInterrupted::Run);
        let app = Router::new().route("/pay", post(pay)).layer(layer);
        Self { locks, app }
    }

    async fn send(&self, key: &str, body: &'static str) -> Reply {
        let request = Request::post("/pay").header("Idempotency-Key", key);
        let request = request.body(Body::from(body)).unwrap();
        let (parts, body) = self.app.clone().call(request).await.unwrap().into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        (parts.status, parts.headers, body)
    }

    /// Pays, and returns the replay, which has one more header than the first response.
    async fn pay_and_retry(&self, key: &str) -> Reply {
        assert_eq!(self.send(key, "990").await.0, StatusCode::CREATED);
        self.send(key, "990").await
    }
}

fn read_steps() -> impl Iterator<Item = &'static str> {
    let (_, rest) = PAGE.split_once("\n### With a short stop\n").unwrap();
    let (section, _) = rest.split_once("\n#").unwrap();
    let is_step = |line: &&str| line.starts_with(|first: char| first.is_ascii_digit());
    let steps = section.lines().filter(is_step);
    steps.map(|line| line.split_once(". ").unwrap().1)
}

/// Runs the command that the step quotes.
fn run_command(step: &str, old: &str, new: &str) -> Output {
    let command = step.split('`').nth(1).unwrap();
    let command = command.replace("\"$OLD_URL\"", old);
    let words: Vec<_> = command.split(' ').skip(1).collect();
    let output = match &words[..] {
        ["--url", url, words @ ..] => lockctl(url, words),
        words => lockctl(new, words),
    };
    assert_eq!(output.code, 0, "{output:?}");
    output
}

/// Gives each result another remaining TTL, as if they had different ages. Returns their keys.
fn age_results(redis: &RedisServer) -> Vec<(String, Duration)> {
    let raw = redis.raw();
    let mut results = Vec::new();
    for (name, hours) in raw.keys("*}:d").iter().zip(1..) {
        let left = Duration::from_secs(hours * 60 * 60);
        raw.run::<()>(&["EXPIRE", name, &left.as_secs().to_string()]);
        let key = name.trim_end_matches("}:d").splitn(5, ':').last().unwrap();
        results.push((key.to_owned(), left));
    }
    results
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_to_postgres_keeps_the_layers_responses_fingerprints_and_expiries() {
    let redis = RedisServer::start_durable();
    let server = PostgresServer::start(&[]);
    let old_url = redis.url();
    let new_url = postgres::url(&server.address(), postgres::DATABASE);
    let new_url = format!("{new_url}&app={APP}&env={ENVIRONMENT}");
    let charges = Arc::default();
    let mut instance = Instance::start(&old_url, &charges);
    let mut replies = vec![("early", instance.pay_and_retry("early").await)];
    let mut results = Vec::new();
    let started = Instant::now();

    for step in read_steps() {
        if step.starts_with("[Stop all instances]") {
            replies.push(("last", instance.pay_and_retry("last").await));
            instance.locks.shutdown(timing::timeout()).await;
            results = age_results(&redis);
        } else if step.contains("retire`") {
            let output = run_command(step, &old_url, &new_url);
            assert!(output.out.starts_with("retired"), "{output:?}");
        } else if step.starts_with("Run `lockctl init`") {
            let output = run_command(step, &old_url, &new_url);
            assert!(output.out.starts_with("nothing to declare"), "{output:?}");
        } else if step.starts_with("Run `lockctl copy") {
            let output = run_command(step, &old_url, &new_url);
            assert!(output.out.lines().last().unwrap().starts_with("done"));
        } else if step.starts_with("Check with") {
            let output = run_command(step, &old_url, &new_url);
            assert!(output.out.ends_with("nothing to write\n"), "{output:?}");
        } else if step.starts_with("Resolve the marks") {
            let output = run_command(step, &old_url, &new_url);
            assert!(output.out.starts_with("no interrupted"), "{output:?}");
        } else if step.starts_with("Start with the new URL") {
            instance = Instance::start(&new_url, &charges);
            for (key, reply) in &replies {
                assert_eq!(instance.send(key, "991").await.0, 422, "{key}");
                assert_eq!(instance.send(key, "990").await, *reply, "{key}");
            }
        } else {
            panic!("the page has a new step: {step}");
        }
    }

    assert_eq!(charges.load(Ordering::SeqCst), 2);
    assert_eq!(results.len(), 2);
    for (key, before) in results {
        let shown = lockctl(&new_url, &["show", &key, "--json"]).json();
        let left = Duration::from_millis(shown["resultKeptMs"].as_u64().unwrap());
        let difference = left.abs_diff(before);
        assert!(difference < started.elapsed() + SECOND, "{key}: {left:?}");
    }
    instance.pay_and_retry("new").await;
    assert_eq!(charges.load(Ordering::SeqCst), 3);
}
