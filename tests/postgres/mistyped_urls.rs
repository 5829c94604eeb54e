//! A password behind a wrong separator is never shown, on any backend.
//!
//! A mistyped separator can change a URL's host. So the URLs that may do that are only opened with
//! `backend_from_url`, which doesn't connect, and those that connect keep their host and port.

use std::error::Error;
use std::process::Command;
use std::sync::LazyLock;

use lockruntime::{LockManager, backend_from_url};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tests::lockctl::lockctl;
use tests::postgres::{DATABASE, PostgresServer, ROLE};
use tests::server::{Folder, Port};
use tests::{RedisServer, logs};

/// Each part of a planted password has this text.
const SECRET: &str = "zqx";
const PASSWORDS: [&str; 6] = [
    "zqx1", "zqx&zqx", "zqx zqx", "zqx?zqx", "zqx/zqx", "zqx=zqx",
];
const SEPARATORS: [&str; 14] = [
    "&", "?", ";", " ", ",", "/", ":", "", "&amp;", "\\&", "%26", "%3F", "%20", "%2526",
];
const PARAMETERS: [&str; 8] = [
    "password=",
    "PASSWORD=",
    "Password = ",
    "password%3D",
    "%70assword=",
    "sslpassword=",
    "sentinel_password=",
    "pwd=",
];

static POSTGRES: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&[]));

/// A separator, a password parameter and its value.
fn slip(random: &mut StdRng) -> String {
    let parts = [&SEPARATORS[..], &PARAMETERS, &PASSWORDS];
    parts.map(|all| *all.choose(random).unwrap()).concat()
}

/// Formats an error with all its causes.
fn describe(error: &dyn Error) -> String {
    let cause = error.source().map(describe).unwrap_or_default();
    format!("{error} {error:?} {cause}")
}

#[track_caller]
fn assert_hidden(url: &str, text: &str) {
    assert!(!text.to_lowercase().contains(SECRET), "{url}: {text}");
}

#[test]
fn no_wrong_separator_puts_a_password_into_an_error_or_a_backends_name() {
    // A slip replaces one `|`.
    let templates = [
        "redis://u|@a|:1|/2|?app=x|&env=y|&protocol=2|",
        "redis://a|/2?password_file=/missing|",
        "rediss://a|?tls_ca=/missing|",
        "redis+unix:///missing.sock|?user=u|&db=1|",
        "redis+sentinel://a|,b|/master|?sentinel_user=u|&db=1|",
        "redis+sentinel://a/master?sentinel_password_file=/missing|",
        "redis+cluster://a|,b:1|,c|",
        "redlock://a,b|,c|/1|",
        "postgres://u|@a|,b:1|/shop|?user=v|&sslmode=prefer|&listen=c|",
        "postgres:///shop|?host=/missing|&port=1|&dbname=other|",
        "postgres://a?sslrootcert=/missing|",
        "postgres://a?password_file=/missing|",
        "jdbc:postgresql://a|/shop|?ApplicationName=x|",
        "host=a| dbname=shop|",
        "memory://|?app=x|",
        "none://|?app=x|&env=y|",
    ];
    let mut random = StdRng::seed_from_u64(1);
    let mut explained = 0;
    for _ in 0..5_000 {
        let mut parts = Vec::from_iter(templates.choose(&mut random).unwrap().split('|'));
        let slip = slip(&mut random);
        parts.insert(random.random_range(1..parts.len()), &slip);
        let url = parts.concat();
        let shown = match backend_from_url(&url) {
            Ok(backend) => format!("{backend:?} {}", backend.name()),
            Err(error) => describe(&error),
        };
        assert_hidden(&url, &shown);
        explained += usize::from(shown.contains("a password belongs before the host"));
    }
    assert!(explained > 1_000, "{explained}");
}

/// Runs in a child process, whose stderr the next test reads.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "the next test runs it"]
async fn use_mistyped_urls() {
    logs::listen();
    let redis = RedisServer::start();
    let closed = Port::claim();
    let closed = format!("127.0.0.1:{}", closed.number());
    let postgres = format!("postgres://{ROLE}@{}", POSTGRES.address());
    let starts = [
        format!("{postgres}/{DATABASE}"),
        format!("{postgres}/?dbname={DATABASE}"),
        format!("{postgres}/{DATABASE}?user={ROLE}"),
        format!("{postgres}/{DATABASE}?app=x"),
        format!("{postgres}/{DATABASE}?application_name=x"),
        format!("{postgres}/{DATABASE}?currentSchema=x"),
        format!("{postgres}/{DATABASE}?options=-c%20statement_timeout=1h"),
        format!("redis://{}/0", redis.address()),
        format!("redis://{}?app=x", redis.address()),
        format!("redis://{}?env=x", redis.address()),
        format!("redis+unix://{}", redis.socket()),
        format!("redis+unix://{}?user=default", redis.socket()),
        format!("redis+sentinel://{closed}/master"),
        "memory://?app=x".to_owned(),
        "none://?app=x&env=y".to_owned(),
    ];
    let mut random = StdRng::seed_from_u64(2);
    let mut outcomes = [0; 3];
    for start in starts.iter().cycle().take(starts.len() * 10) {
        let url = format!("{start}{}", slip(&mut random));
        let builder = tests::server::named_builder(&url);
        assert_hidden(&url, &format!("{builder:?}"));
        let (outcome, shown) = match builder.build() {
            Err(error) => (0, describe(&error)),
            Ok(locks) => match locks
                .lock(lockruntime::raw(rand::random::<u64>().to_string()))
                .try_acquire()
                .await
            {
                Err(error) => (1, format!("{locks:?} {}", describe(&error))),
                Ok(guard) => (2, format!("{guard:?} {:?}", locks.health().await)),
            },
        };
        assert_hidden(&url, &shown);
        *outcomes.get_mut(outcome).unwrap() += 1;
        assert_hidden(&url, &format!("{:?}", lockctl(&url, &["ls"])));
        if url.starts_with("postgres") {
            for command in [&["sweep"][..], &["doctor"], &["forget", "key"]] {
                let words = [command, &["--database", &url]].concat();
                assert_hidden(&url, &format!("{:?}", lockctl("memory://", &words)));
            }
        }
    }
    assert!(
        !outcomes.contains(&0),
        "refused, failed, worked: {outcomes:?}"
    );
    let about = [
        logs::notices_about,
        logs::outages_of,
        logs::mistakes_about,
        logs::failures_about,
    ];
    assert_hidden("the log", &about.map(|lines| lines("").concat()).concat());
    assert_hidden("the log", &logs::warnings_about(&[""]).concat());
}

#[test]
fn no_wrong_separator_puts_a_password_into_a_log_a_reply_or_stderr() {
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--ignored", "--exact", "mistyped_urls::use_mistyped_urls"]);
    let output = child.output().unwrap();
    let [out, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(out.contains("1 passed"), "{out} {stderr}");
    assert_hidden("stderr", &stderr);
}

#[tokio::test]
async fn a_lookalike_of_a_password_is_hidden_and_a_database_with_such_a_name_still_works() {
    logs::listen();
    let closed = Port::claim();
    let closed = format!("127.0.0.1:{}", closed.number());
    let postgres = format!("postgres://{ROLE}@{}", POSTGRES.address());
    for slip in [";auth=zqx", ";password:zqx", "&password:zqx", "&AUTH:zqx"] {
        for start in [
            format!("redis://{closed}?app=x"),
            format!("redis://{closed}/0"),
            format!("redis+sentinel://{closed}/master"),
            format!("{postgres}/shop"),
        ] {
            let url = format!("{start}{slip}");
            let shown = match tests::server::named_builder(&url).build() {
                Err(error) => describe(&error),
                Ok(locks) => {
                    let error = locks.lock("lookalike").try_acquire().await.unwrap_err();
                    format!("{locks:?} {}", describe(&error))
                }
            };
            assert_hidden(&url, &shown);
        }
    }
    let about = [
        logs::notices_about,
        logs::outages_of,
        logs::mistakes_about,
        logs::failures_about,
    ];
    assert_hidden(
        "the log",
        &about.map(|lines| lines(SECRET).concat()).concat(),
    );
    assert_hidden("the log", &logs::warnings_about(&[SECRET]).concat());

    POSTGRES.create("lookalike");
    let rename = "ALTER DATABASE lookalike RENAME TO \"shop&auth:1\"";
    POSTGRES.sql(DATABASE).run(rename);
    let locks = tests::server::named_builder(&format!("{postgres}/shop&auth:1"))
        .build()
        .unwrap();
    locks.lock("lookalike").run(async || {}).await.unwrap();
}

#[tokio::test]
async fn the_refusal_names_the_part_and_says_where_a_password_belongs() {
    let server = POSTGRES.address();
    for (url, part) in [
        (
            format!("postgres://app@{server}/shop&password=zqx"),
            "database",
        ),
        (format!("postgres://app;password=zqx@{server}"), "user"),
        (format!("postgres://{server}?env=x?password=zqx"), "env"),
        ("memory://?app=x;pass=zqx".to_owned(), "app"),
    ] {
        let message = LockManager::from_url(&url).unwrap_err().to_string();
        assert!(
            message.contains(&format!("URL's {part} contains")),
            "{message}"
        );
        assert!(message.contains("user:password@host"), "{message}");
        assert_hidden(&url, &message);
    }
    let client = redis::Client::open(format!("redis://u;pass=zqx@{server}")).unwrap();
    assert_hidden(
        "client",
        &describe(&LockManager::from_client(&client).unwrap_err()),
    );
    let url = "postgres://a?passwordzqx";
    assert_hidden(url, &describe(&backend_from_url(url).unwrap_err()));
    let unquoted = lockctl("memory://", &["password=zqx", "ls"]);
    assert!(
        unquoted.complaints.contains("password=<password>"),
        "{unquoted:?}"
    );
}

#[tokio::test]
async fn passwords_options_paths_and_unused_values_may_contain_a_password_parameter() {
    let folder = Folder::new("a;password=b");
    let file = folder.path().join("pass=c");
    std::fs::write(&file, "a password").unwrap();
    let redis = RedisServer::start();
    let socket = folder.path().join("pwd=d");
    std::os::unix::fs::symlink(redis.socket(), &socket).unwrap();
    POSTGRES.create("plain");
    (POSTGRES.sql("postgres")).run("ALTER DATABASE plain RENAME TO \"password;bypass=1\"");
    let server = POSTGRES.address();
    let url = format!("postgres://{ROLE}@{server}/{DATABASE}");
    for url in [
        format!("postgres://{ROLE}:a;password=b@{server}/{DATABASE}"),
        format!("postgres://{ROLE}@{server}/password;bypass=1"),
        format!("{url}?password=a;password=b"),
        format!("{url}?options=-c%20my.password=b"),
        format!("{url}?application_name=a;password=b"),
        format!("{url}?password_file={}", file.display()),
        format!("{url}?sslmode=disable&sslrootcert=/missing;password=b"),
        format!("{url};password=b?dbname={DATABASE}"),
        format!("redis+unix://{}", socket.display()),
    ] {
        let locks = LockManager::builder()
            .url(&url)
            .app("own")
            .environment("prod")
            .build()
            .unwrap();
        let outcome = locks.lock("anything").run(async || {}).await;
        outcome.unwrap_or_else(|error| panic!("{url}: {error}"));
    }
    let later = folder.path().join("later.sock");
    backend_from_url(&format!("redis+unix://{}", later.display())).unwrap();
}
