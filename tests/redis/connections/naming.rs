//! A manager that shares its locks needs both `app` and `env`, and their sources must agree.

use std::process::Command;
use std::sync::Arc;

use lockruntime::backend::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, Capabilities, Entry,
    HeartbeatReply, HeartbeatRequest, Notifier, ReleaseRequest, Released, RenewRequest, Renewed,
    Replaced, Replacement, Replies, Snapshot, WithdrawRequest, Withdrawn,
};
use lockruntime::{LockManager, LockManagerBuilder, backend_from_url};
use tests::RedisServer;
use tests::wire::{APP, ENVIRONMENT};

fn refusal(builder: LockManagerBuilder) -> String {
    builder.build().unwrap_err().to_string()
}

#[test]
fn a_missing_or_empty_name_is_refused_without_a_guess_at_it() {
    let server = RedisServer::start();
    for (query, missing) in [
        ("", "no `app` and no `env`."),
        ("?app=boletos", "no `env`."),
        ("?app=boletos&env=", "no `env`."),
        ("?app=&env=staging", "no `app`."),
    ] {
        let url = format!("redis://{}{query}", server.address());
        let error = refusal(LockManager::builder().url(&url).environment(""));
        assert!(
            error.contains(missing) && !error.contains("prod"),
            "{error}"
        );
    }
}

#[test]
fn a_backend_or_a_client_needs_the_names_whatever_its_url_says() {
    let server = RedisServer::start();
    let client = redis::Client::open(server.url()).unwrap();
    let builders = || {
        let backend = backend_from_url(&server.url()).unwrap();
        [
            LockManager::builder().backend(backend),
            LockManager::builder().client(&client),
        ]
    };
    for builder in builders() {
        let error = refusal(builder);
        assert!(error.contains("no `app` and no `env`"), "{error}");
        assert!(error.contains(".environment("), "{error}");
    }
    for builder in builders() {
        builder.app(APP).environment(ENVIRONMENT).build().unwrap();
    }
}

/// A user's wrapper, which only forwards what the trait requires.
#[derive(Debug)]
struct Wrapper(Arc<dyn Backend>);

impl Backend for Wrapper {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        self.0.run(channel, notifier)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        self.0.acquire(request)
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        to: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.0.heartbeat(batch, to)
    }

    fn renew(&self, batch: Vec<RenewRequest>, to: Replies<Renewed>) -> BoxFuture<()> {
        self.0.renew(batch, to)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.0.release(request)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.0.withdraw(request)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        self.0.read_result(record)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        self.0.replace_result(record, replacement)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        self.0.snapshot(record)
    }
}

#[tokio::test]
async fn a_wrapper_with_marks_is_told_which_method_it_must_forward() {
    let server = RedisServer::start_durable();
    let wrapper = Arc::new(Wrapper(
        lockruntime::backend_from_url(&server.url()).unwrap(),
    ));
    let unconfirmed = wrapper.confirm_writes().await.unwrap_err();
    assert!(unconfirmed.to_string().contains("Backend::confirm_writes"));
    let unchecked = wrapper.check_data_loss().await.unwrap_err();
    assert!(unchecked.to_string().contains("Backend::check_data_loss"));

    let builder = lockruntime::LockManager::builder().backend(wrapper);
    let builder = builder
        .app(tests::wire::APP)
        .environment(tests::wire::ENVIRONMENT);
    let locks = builder.wait(tests::timing::long_wait()).build().unwrap();
    let once = locks.lock("unforwarded").once(std::time::Duration::MAX);
    let payment = once.on_interrupted(lockruntime::OnInterrupted::RefuseAfter(
        lockruntime::EffectStart::AtStartEffect,
    ));
    let refused = payment.run(async || Ok::<_, ()>(1)).await.unwrap_err();
    assert!(format!("{refused:#}").contains("Backend::check_durability"));
    let cancellation = locks
        .lock("unforwarded")
        .on_mark(lockruntime::OnMark::Refuse);
    let unread = cancellation.acquire().await.unwrap_err();
    assert!(format!("{unread:#}").contains("Backend::mark"));
    let kept = locks.forget_result("unforwarded").await.unwrap_err();
    assert!(format!("{kept:#}").contains("Backend::result"));
}

#[test]
fn a_name_whose_sources_differ_is_refused_with_the_one_that_was_used() {
    let server = RedisServer::start();
    let redis = format!("redis://{}", server.address());
    let variables = "LOCK_APP=shop LOCK_ENV=prod";
    for (how, url, variables, used) in [
        ("builder", "REDIS?app=shop&env=prod", variables, None),
        ("builder", "REDIS?env=staging", "", Some("env=prod")),
        ("builder", "REDIS?app=bank", "", Some("app=shop")),
        ("builder", "REDIS", "LOCK_ENV=staging", Some("env=prod")),
        ("builder", "REDIS?app=shop", "LOCK_APP=bank", None),
        ("builder", "none://", "LOCK_ENV=staging", Some("env=prod")),
        ("builder", "memory://?env=qa", "LOCK_ENV=staging", None),
        ("url", "REDIS?env=qa", variables, Some("env=qa")),
        ("wrapper", "REDIS?app=shop&env=prod", variables, None),
        ("wrapper", "REDIS", variables, None),
        ("wrapper", "REDIS?env=staging", variables, Some("env=prod")),
        ("wrapper", "REDIS?app=bank", variables, Some("app=shop")),
        ("wrapper", "memory://?env=staging", variables, None),
        ("both", "REDIS?env=staging", "", Some("env=prod")),
        ("without", "", "LOCK_APP=bank LOCK_ENV=staging", None),
    ] {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "naming::build_with_variables", "--ignored"])
            .envs([("BUILD", how), ("LOCK_URL", &url.replace("REDIS", &redis))])
            .envs(variables.split(' ').filter_map(|it| it.split_once('=')))
            .env_remove("RUST_TEST_NOCAPTURE")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        let expected = used.map_or("ok. 1 passed".to_owned(), |it| format!("first gives {it}."));
        assert!(printed.contains(&expected), "{how} {url}: {printed}");
    }
}

#[test]
#[ignore = "the test above runs it in a process with other variables"]
fn build_with_variables() {
    let url = std::env::var("LOCK_URL").unwrap_or_default();
    let wrapper = || Wrapper(backend_from_url(&url).unwrap());
    let named = LockManager::builder().app("shop").environment("prod");
    let built = match std::env::var("BUILD").as_deref() {
        Ok("builder") => named.url(&url).build(),
        Ok("url") => LockManager::from_url(&url),
        Ok("wrapper") => LockManager::builder().backend(wrapper()).build(),
        Ok("both") => named.backend(wrapper()).build(),
        _ => LockManager::without_storage("shop", "prod"),
    };
    built.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn a_conflict_shows_no_misplaced_password() {
    let builder = || LockManager::builder().url("none://?app=shop;password=secret&env=prod");
    for error in [refusal(builder().app("shop")), refusal(builder())] {
        assert!(!error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn a_wrapped_backend_serves_one_manager_which_can_read_and_update_results() {
    let server = RedisServer::start();
    let backend = backend_from_url(&format!("redis://{}", server.address())).unwrap();
    let builder = |environment| {
        let builder = LockManager::builder().backend(Wrapper(Arc::clone(&backend)));
        let builder = builder.wait(tests::timing::long_wait());
        builder.app(APP).environment(environment)
    };
    assert!(refusal(builder("not a name")).contains("not a name"));
    let locks = builder("prod").build().unwrap();
    assert!(refusal(builder("staging")).contains("another manager"));

    let once = locks.lock("wrapped").once(std::time::Duration::MAX);
    let payment = once.on_interrupted(lockruntime::OnInterrupted::Run);
    payment
        .run(async || Ok::<u8, ()>(1))
        .await
        .unwrap()
        .unwrap();
    let updated = locks.update_result("wrapped", |value: &mut u8| *value = 2);
    drop(updated.await.unwrap());
    let stored = locks.result::<u8>("wrapped").await.unwrap();
    assert!(matches!(stored, lockruntime::ResultLookup::Found(found) if found.value == Some(2)));
}

#[tokio::test]
async fn a_chain_of_causes_has_the_error_of_a_connection_once() {
    let mut server = RedisServer::start();
    server.kill();
    let locks = LockManager::from_url(&server.url()).unwrap();
    let error = locks.lock("refused").try_acquire().await.unwrap_err();
    let first: &dyn std::error::Error = &error;
    let chain = std::iter::successors(Some(first), |error| error.source());
    let text: String = chain.map(ToString::to_string).collect();
    assert_eq!(text.matches("os error").count(), 1, "{text}");
    assert_eq!(
        format!("{error:#}").matches("os error").count(),
        1,
        "{error:#}"
    );
}
