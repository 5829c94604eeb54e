//! `resolve --replace`, and the errors that advise it.

use std::io::{self, Write};

use lockruntime::cli::{self, NO_REPLY, NOT_HELD, SUCCESS, Screen, USAGE_ERROR};
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::lockctl::{Output, lockctl};
use tests::lookups::Lookups;
use tests::{RedisServer, wire};

use crate::{DAY, interrupt, on_each_backend};

/// A call that returns 0 has run the function.
#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "run",
    fingerprint = "<cents>",
    result_name = "Boleto::pay"
)]
async fn pay(id: u64, cents: u64) -> Result<u64, LockError> {
    Ok(0)
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "run",
    result_name = "Pix::pay"
)]
async fn namesake(id: u64) -> Result<u64, LockError> {
    Ok(0)
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run")]
async fn refund(id: u64) -> Result<u64, LockError> {
    Ok(0)
}

/// A call without the attribute, whose function returns an empty text.
async fn call(locks: &LockManager, key: &str) -> Result<String, LockError> {
    let done = locks
        .lock(lockruntime::raw(key))
        .once(DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(String::new()));
    Ok(done.await?.unwrap().value)
}

fn replace(url: &str, key: &str, json: &str) -> Output {
    lockctl(url, &["resolve", key, "--done", json, "--replace"])
}

/// An output that calls a function when it is flushed.
struct OnFlush<F>(F);

impl<F: FnMut() -> io::Result<()>> Write for OnFlush<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0()
    }
}

/// Replaces the value of `boleto:1` with 9, and runs `meanwhile` once the old value is printed.
fn replace_around(url: &str, meanwhile: impl FnMut() -> io::Result<()> + Send) -> u8 {
    let line = [
        "lockctl",
        "--url",
        url,
        "resolve",
        "boleto:1",
        "--done=9",
        "--replace",
    ];
    let run = || {
        let mut out = OnFlush(meanwhile);
        cli::run(line.map(Into::into), Screen::new(&mut out, &mut io::sink()))
    };
    std::thread::scope(|scope| scope.spawn(run).join().unwrap())
}

#[tokio::test]
async fn no_retry_runs_while_a_typo_is_corrected() {
    on_each_backend(async |url, locks| {
        interrupt(locks, "boleto:1").await;
        let typo = lockctl(url, &["resolve", "boleto:1", "--done", r#"{"cent":990}"#]);
        assert_eq!(typo.code, SUCCESS, "{typo:?}");
        let error = locks.scope(pay(1, 990)).await.unwrap_err().to_string();
        assert!(error.contains("--replace"), "{error}");
        assert!(
            !error.contains("forget") && !error.contains("990"),
            "{error}"
        );

        let url = url.to_owned();
        let operator = std::thread::spawn(move || {
            let mut old = r#"{"cent":990}"#;
            for new in ["1", "2", "3", "4", "5"] {
                let output = replace(&url, "boleto:1", new);
                assert_eq!(output.code, SUCCESS, "{url}: {output:?}");
                assert!(output.out.starts_with(&format!("old value: {old}\n")));
                old = new;
            }
        });
        while !operator.is_finished() {
            let retry = locks.scope(pay(1, 990)).await;
            assert!(
                matches!(retry, Ok(1..) | Err(LockError::NoResult { .. })),
                "{retry:?}"
            );
        }
        operator.join().unwrap();
        assert_eq!(locks.scope(pay(1, 990)).await.unwrap(), 5);
    })
    .await;
}

#[tokio::test]
async fn a_result_keeps_its_ttl_its_function_and_its_fingerprint() {
    on_each_backend(async |url, locks| {
        locks.scope(pay(1, 990)).await.unwrap();
        let before = locks.result_ttl("boleto:1").await.unwrap().unwrap();
        let largest = format!("\"{}\"", "x".repeat(256 * 1_024 - 2));
        for json in [&largest, "7"] {
            assert_eq!(replace(url, "boleto:1", json).code, SUCCESS, "{url}");
        }
        let after = locks.result_ttl("boleto:1").await.unwrap().unwrap();
        assert!((DAY / 2..=before).contains(&after), "{url}: {after:?}");
        assert_eq!(locks.scope(pay(1, 990)).await.unwrap(), 7);
        let other = locks.scope(pay(1, 5)).await;
        assert!(matches!(other, Err(LockError::OtherRequest { .. })));

        // Following advice to replace or forget would destroy the receipt of `pay`.
        for error in [
            locks.scope(refund(1)).await.unwrap_err(),
            locks.scope(namesake(1)).await.unwrap_err(),
            call(locks, "boleto:1").await.unwrap_err(),
        ] {
            assert!(matches!(error, LockError::NoResult { .. }), "{error}");
            assert!(!error.to_string().contains("lockctl"), "{error}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_key_that_is_held_or_of_the_layer_or_without_a_result_stays_as_it_is() {
    on_each_backend(async |url, locks| {
        let layer = format!("idempotency:{0}:{0}", "a".repeat(32));
        call(locks, &layer).await.unwrap();
        call(locks, "held").await.unwrap();
        let _guard = locks.lock("held").acquire().await.unwrap();
        interrupt(locks, "marked").await;
        for (key, code, reason) in [
            (&*layer, USAGE_ERROR, "layer"),
            ("held", NOT_HELD, "is locked"),
            ("marked", NOT_HELD, "has no result"),
            ("typo", NOT_HELD, "has no result"),
        ] {
            let output = replace(url, key, r#""new""#);
            assert_eq!((output.code, &*output.out), (code, ""), "{url}");
            assert!(output.complaints.contains(reason), "{output:?}");
            assert_eq!(call(locks, key).await.unwrap(), "", "{url}: {key}");
        }
    })
    .await;
}

#[tokio::test]
async fn only_the_value_that_was_printed_is_replaced() {
    on_each_backend(async |url, locks| {
        locks.scope(pay(1, 990)).await.unwrap();
        let code = replace_around(url, || {
            assert_eq!(replace(url, "boleto:1", "7").code, SUCCESS);
            Ok(())
        });
        assert_eq!(code, NOT_HELD, "{url}");
        let code = replace_around(url, || Err(io::ErrorKind::BrokenPipe.into()));
        assert_eq!(code, NO_REPLY, "{url}");
        assert_eq!(locks.scope(pay(1, 990)).await.unwrap(), 7);

        let code = replace_around(url, || {
            assert_eq!(lockctl(url, &["forget", "boleto:1"]).code, SUCCESS);
            Ok(())
        });
        assert_eq!(code, NOT_HELD, "{url}");
        assert_eq!(locks.result_ttl("boleto:1").await.unwrap(), None);
    })
    .await;
}

#[tokio::test]
async fn a_result_without_a_value_gets_one_and_so_does_its_copy_for_late_waiters() {
    let server = RedisServer::start();
    let locks = server.manager();
    let raw = server.raw();
    interrupt(&locks, "k").await;
    assert_eq!(
        lockctl(&server.url(), &["resolve", "k", "--done"]).code,
        SUCCESS
    );
    let copy = format!("{}:l", wire::queue("k"));
    raw.run::<()>(&["SET", &copy, "0000000000000042 \n", "EX", "3600"]);

    let line = ["--json", "resolve", "k", "--done", r#""new""#, "--replace"];
    let output = lockctl(&server.url(), &line);
    assert_eq!(output.json()["outcome"], "replaced");
    assert_eq!(output.complaints.lines().next(), Some("old value: (none)"));
    assert_eq!(call(&locks, "k").await.unwrap(), "new");
    assert_eq!(
        raw.run::<String>(&["GET", &copy]),
        "0000000000000042 \n\"new\""
    );
    assert!(raw.left(&copy).unwrap() <= DAY / 24);
}

#[tokio::test]
async fn replacing_and_its_advice_say_that_the_value_may_be_a_copy() {
    let server = RedisServer::start();
    call(&server.manager(), "k").await.unwrap();
    let as_json = ["--json", "resolve", "k", "--done=1", "--replace"];
    for text in [
        replace(&server.url(), "k", "1").out,
        lockctl(&server.url(), &as_json).complaints,
        lockctl(&server.url(), &["show", "k"]).out,
    ] {
        assert!(text.contains("`transaction`"), "{text}");
    }
}

#[tokio::test]
async fn the_error_says_which_part_of_the_return_type_the_json_is() {
    let server = RedisServer::start();
    let locks = server.manager();
    locks.scope(pay(1, 990)).await.unwrap();
    let wrapped = replace(&server.url(), "boleto:1", r#"{"Ok":7}"#);
    assert_eq!(wrapped.code, SUCCESS);
    let error = locks.scope(pay(1, 990)).await.unwrap_err().to_string();
    assert!(error.contains("Result<u64, "), "{error}");
    assert!(error.contains("only the T of a Result<T, E>"), "{error}");
}

#[tokio::test]
async fn show_and_the_retry_say_that_a_value_is_missing_and_that_its_type_comes_first() {
    on_each_backend(async |url, locks| {
        let measure = async |key, rate: f64| {
            let once = locks.lock(lockruntime::raw(key)).once(DAY);
            let once = once.on_interrupted(lockruntime::OnInterrupted::Run);
            once.run(async || Ok::<_, ()>(rate)).await
        };
        measure("stored", 1.5).await.unwrap().unwrap();
        let shown = lockctl(url, &["show", "stored"]).out;
        assert!(shown.contains("get the stored result"), "{shown}");

        measure("lost", f64::NAN).await.unwrap().unwrap();
        let shown = lockctl(url, &["show", "lost"]).out;
        assert!(shown.contains("no value is stored"), "{url}: {shown}");
        let error = measure("lost", 1.5).await.unwrap_err().to_string();
        for text in [shown, error] {
            let (before, _) = text.split_once("--replace").unwrap();
            assert!(before.contains("correct the type first"), "{text}");
        }
    })
    .await;
}
