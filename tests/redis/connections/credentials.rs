//! Credentials that change: from a function, and from a file.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use lockruntime::{Credentials, Finding, LockError, LockManager, LockManagerBuilder};
use tests::fault::Proxy;
use tests::masters::Masters;
use tests::server::{Folder, Passwords, Raw, lock_url, manager_builder};
use tests::{RedisServer, logs, timing};

struct Scene {
    passwords: Passwords,
    server: RedisServer,
    _folder: Folder,
}

impl Scene {
    fn start() -> Self {
        let folder = Folder::new("passwords");
        let passwords = Passwords::create(folder.path());
        Self {
            server: RedisServer::with(passwords.settings()),
            passwords,
            _folder: folder,
        }
    }

    /// With a function whose credentials last for this time.
    fn builder(&self, parameters: &str, lasts: Option<Duration>) -> LockManagerBuilder {
        let url = format!("{}{parameters}", self.server.url());
        supplied(manager_builder(&url), &self.passwords, lasts)
    }
}

fn supplied(
    builder: LockManagerBuilder,
    passwords: &Passwords,
    lasts: Option<Duration>,
) -> LockManagerBuilder {
    let passwords = passwords.clone();
    builder.credentials(async move || {
        let credentials = passwords.credentials();
        credentials.map(|credentials| lasts.into_iter().fold(credentials, Credentials::valid_for))
    })
}

/// The ids of the user's connections whose line in `CLIENT LIST` has these words.
fn ids(raw: &Raw, words: &str) -> Vec<String> {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    let user = format!("user={}", Passwords::USER);
    let lines = list
        .lines()
        .filter(|line| line.contains(&user) && line.contains(words));
    lines
        .map(|line| line.split(' ').next().unwrap().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_lock_survives_a_rotation_on_one_redis() {
    let scene = Scene::start();
    let (address, file) = (scene.server.address(), scene.passwords.file());
    let by_file = lock_url(&format!("{}@", Passwords::USER), &address);
    let client = redis::Client::open(format!("redis://{address}")).unwrap();
    let managers = [
        scene.builder("", None),
        scene.builder("", Some(Duration::from_secs(900))),
        scene.builder("&protocol=2", Some(Duration::from_secs(900))),
        manager_builder(&format!("{by_file}&password_file={}", file.display())),
        supplied(
            LockManager::builder()
                .client(&client)
                .app("app")
                .environment("prod"),
            &scene.passwords,
            None,
        ),
    ];
    let managers = managers.map(|builder| builder.build().unwrap());
    scene
        .passwords
        .assert_locks_survive(&managers, &[&scene.server])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_lock_survives_a_rotation_on_a_quorum() {
    let folder = Folder::new("passwords");
    let passwords = Passwords::create(folder.path());
    let masters = Masters::with((0..3).map(|_| passwords.settings()));
    let locks = supplied(manager_builder(&masters.url()), &passwords, None);
    let servers: Vec<_> = masters.servers.iter().collect();
    passwords
        .assert_locks_survive(&[locks.build().unwrap()], &servers)
        .await;
}

/// Services close a connection whose token has expired, so each must log in again before that, although it is idle.
#[tokio::test(flavor = "multi_thread")]
async fn open_connections_log_in_again() {
    for parameters in ["&confirm_replicas=1", "&protocol=2"] {
        let scene = Scene::start();
        let locks = scene.builder(parameters, Some(timing::millis(200)));
        let locks = locks.direct(false).build().unwrap();
        timing::until_async("it connects", || async { locks.health().await.is_ok() }).await;
        let raw = scene.server.raw();
        timing::until("it has two connections", timing::timeout(), || {
            ids(&raw, "").len() == 2
        })
        .await;
        let (all, subscriber, logins) = (ids(&raw, ""), ids(&raw, " sub=1"), raw.calls("auth"));
        scene.passwords.rotate(&[&scene.server], None);
        let again = || raw.calls("auth") >= logins + 2 && ids(&raw, "").len() == 2;
        timing::until("both log in", timing::timeout(), again).await;
        let gone: Vec<_> = all
            .into_iter()
            .filter(|id| !ids(&raw, "").contains(id))
            .collect();
        // RESP2 allows no AUTH after SUBSCRIBE
        let replaced = if parameters == "&protocol=2" {
            subscriber
        } else {
            Vec::new()
        };
        assert_eq!(gone, replaced, "{parameters}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_user_gets_new_connections() {
    let scene = Scene::start();
    let raw = scene.server.raw();
    raw.run::<()>(&[
        "ACL", "SETUSER", "second", "on", ">word", "~*", "&*", "+@all",
    ]);
    let swapped = Arc::new(AtomicBool::new(false));
    let (is_swapped, passwords) = (Arc::clone(&swapped), scene.passwords.clone());
    let builder = scene.server.manager_builder().credentials(async move || {
        let credentials = match is_swapped.load(Ordering::SeqCst) {
            true => Ok(Credentials::new("second", "word")),
            false => passwords.credentials(),
        };
        credentials.map(|credentials| credentials.valid_for(timing::millis(200)))
    });
    let locks = builder
        .lease(timing::long_lease())
        .wait(timing::timeout())
        .build()
        .unwrap();
    let held = locks.lock("boleto:user").acquire().await.unwrap();
    timing::until_async("the runtime has a connection of its own", || async {
        locks.lock("boleto:busy").run(async || {}).await.unwrap();
        ids(&raw, "").len() == 2
    })
    .await;
    swapped.store(true, Ordering::SeqCst);
    timing::until("the first user has none", timing::timeout(), || {
        ids(&raw, "").is_empty()
    })
    .await;
    held.release().await.unwrap();
}

async fn fails() -> Result<Credentials, String> {
    Err("the vault is sealed".to_owned())
}

async fn hangs() -> Result<Credentials, String> {
    std::future::pending().await
}

async fn panics() -> Result<Credentials, String> {
    // without the hook, whose backtrace takes seconds on a busy machine
    std::panic::resume_unwind(Box::new("this panic belongs to the test"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_fails_or_hangs_is_a_temporary_error_that_names_it() {
    let masters = Masters::start(3);
    let one = &masters.servers[0];
    let cluster = one.url().replace("redis:", "redis+cluster:");
    let sentinel = format!("redis+sentinel://{}/m", one.address());
    let mut cases = vec![(
        manager_builder(&sentinel).sentinel_credentials(hangs),
        "::hangs hasn't",
    )];
    for url in [one.url(), masters.url(), cluster] {
        cases.extend([
            (
                manager_builder(&url).credentials(fails),
                "::fails failed: the vault is sealed",
            ),
            (manager_builder(&url).credentials(hangs), "::hangs hasn't"),
        ]);
    }
    cases.push((
        one.manager_builder().credentials(panics),
        "::panics failed: it panicked",
    ));
    let each = cases.into_iter().map(async |(builder, words)| {
        let locks = builder.build().unwrap();
        let call = locks.lock("boleto:none").wait(timing::millis(1_500));
        let error = call.acquire().await.unwrap_err();
        let message = format!("{error:#}");
        assert!(error.is_safe_to_retry(), "{error:?}");
        assert!(
            message.contains("credentials function") && message.contains(words),
            "{message}"
        );
    });
    futures_util::future::join_all(each).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_waits_until_the_function_works() {
    let scene = Scene::start();
    let (calls, passwords) = (AtomicUsize::new(0), scene.passwords.clone());
    let builder = scene.server.manager_builder().credentials(async move || {
        match calls.fetch_add(1, Ordering::SeqCst) {
            0 => fails().await,
            1 => hangs().await,
            _ => Ok(passwords.credentials().unwrap()),
        }
    });
    let locks = builder.wait(timing::timeout()).build().unwrap();
    locks.lock("boleto:late").run(async || {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_blocks_delays_no_renewal_and_is_reported() {
    let scene = Scene::start();
    let (_unblock, blocked) = mpsc::channel::<()>();
    let blocked = std::sync::Mutex::new(blocked);
    let (called, passwords) = (AtomicBool::new(false), scene.passwords.clone());
    let builder = scene.server.manager_builder().credentials(async move || {
        if called.swap(true, Ordering::SeqCst) {
            blocked.lock().unwrap().recv().unwrap_err();
        }
        passwords
            .credentials()
            .map(|it| it.valid_for(timing::millis(1_000)))
    });
    let locks = builder.wait(timing::timeout()).build().unwrap();
    let held = locks.lock("boleto:blocked").acquire().await.unwrap();
    let warnings = || logs::warnings_about(&[&scene.server.address()]);
    timing::until("it is logged", timing::timeout(), || !warnings().is_empty()).await;
    let health = locks.health().await.unwrap();
    assert!(
        matches!(health.findings[..], [Finding::CredentialsNotRenewed { .. }]),
        "{health:?}"
    );
    assert!(matches!(&warnings()[..], [one] if one.contains("credentials function")));
    assert!(held.is_held());
    held.release().await.unwrap();
}

/// Waiting wouldn't help, so the error is permanent.
#[tokio::test(flavor = "multi_thread")]
async fn credentials_that_have_never_worked_are_a_permission_error() {
    let scene = Scene::start();
    let wrong = async || Ok::<_, String>(Credentials::new(Passwords::USER, "wrong"));
    let locks = scene
        .server
        .manager_builder()
        .credentials(wrong)
        .build()
        .unwrap();
    let call = locks.lock("boleto:wrong").wait(timing::timeout());
    let error = call.acquire().await.unwrap_err();
    assert!(
        matches!(&error, LockError::Backend { source, .. } if source.kind() == lockruntime::BackendErrorKind::Permission),
        "{error:?}"
    );
    assert!(
        format!("{error:#}").contains("credentials function"),
        "{error}"
    );
}

/// A server repeats the arguments of a command that it doesn't know.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_the_server_repeats_is_not_shown() {
    let secret = format!("{}{}", Passwords::PREFIX, "x".repeat(200));
    let disabled = "rename-command HELLO \"\"\nrename-command AUTH \"\"";
    let server = RedisServer::with(tests::server::Settings::default().line(disabled));
    let proxy = Proxy::before(&server.address());
    for protocol in [2, 3] {
        let url =
            |login: &str| format!("{}&protocol={protocol}", lock_url(login, &proxy.address()));
        let credentials = Credentials::password(&secret);
        let supply = async move || Ok::<_, String>(credentials.clone());
        for builder in [
            manager_builder(&url(&format!(":{secret}@"))),
            manager_builder(&url("")).credentials(supply),
        ] {
            let mut shown = format!("{builder:?}");
            let locks = builder.wait(timing::timeout()).build().unwrap();
            let error = locks.lock("boleto:secret").acquire().await.unwrap_err();
            shown += &format!(
                "{locks:?} {error} {error:?} {:?}",
                logs::warnings_about(&[&proxy.address()])
            );
            assert!(!shown.contains(Passwords::PREFIX), "{shown}");
        }
    }
}

#[test]
fn a_password_from_two_places_or_from_none_is_refused_at_once() {
    let wrong = |builder: LockManagerBuilder| builder.build().unwrap_err().to_string();
    for (builder, words) in [
        (
            manager_builder("redis://:word@127.0.0.1:1").credentials(fails),
            "twice",
        ),
        (
            manager_builder("redis://127.0.0.1:1?password_file=a").credentials(fails),
            "twice",
        ),
        (
            manager_builder("redis://:word@127.0.0.1:1?password_file=a"),
            "twice",
        ),
        (
            manager_builder("redis://127.0.0.1:1?password_file=/nowhere"),
            "/nowhere",
        ),
        (
            manager_builder("redis://127.0.0.1:1").sentinel_credentials(fails),
            "redis+sentinel://",
        ),
    ] {
        let message = wrong(builder);
        assert!(message.contains(words), "{message}");
    }
}

#[test]
fn the_example_holds_its_lock_while_it_fetches_tokens() {
    let scene = Scene::start();
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_credentials_example"))
        .env("LOCK_URL", format!("'{}'", scene.server.url()))
        .env("LOCK_USER", Passwords::USER)
        .env("TOKEN_COMMAND", r#"cat "$FILE""#)
        .env("FILE", scene.passwords.file())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(printed.matches("fetched a token").count() > 1, "{printed}");
    assert_eq!(printed.matches("held: true").count(), 3, "{printed}");
}
