//! Every command that reads or writes keys needs `app` and `env`.

use lockruntime::LockManager;
use lockruntime::cli::{SUCCESS, USAGE_ERROR};
use tests::RedisServer;
use tests::lockctl::lockctl;
use tests::postgres::{self, PostgresServer};

use crate::copying::{bare, count_writes, store};
use crate::interrupt;

fn manager(url: &str, app: &str, environment: &str) -> LockManager {
    let builder = tests::server::manager_builder(&tests::server::unnamed(url))
        .app(app)
        .environment(environment);
    builder.lease(crate::DAY).build().unwrap()
}

#[test]
fn a_missing_or_empty_name_is_refused_without_a_guess_at_it() {
    let server = RedisServer::start();
    for (query, options, missing) in [
        ("", &[][..], "`app` and `env`"),
        ("?app=&env=", &[], "`app` and `env`"),
        ("?app=boletos", &[], "`env`"),
        ("?app=boletos", &["--env", ""], "`env`"),
        ("", &["--env", "qa"], "`app`"),
    ] {
        let output = lockctl(
            &format!("{}{query}", bare(&server)),
            &[options, &["ls"]].concat(),
        );
        assert_eq!((output.code, &*output.out), (USAGE_ERROR, ""), "{output:?}");
        let expected = [
            &format!("missing {missing}."),
            "?app=APP&env=ENV",
            "ENV. No names were found",
        ];
        for words in expected {
            assert!(output.complaints.contains(words), "{words}: {output:?}");
        }
    }
    let url = format!("{}?app=boletos", bare(&server));
    assert_eq!(lockctl(&url, &["--env", "qa", "ls"]).code, SUCCESS);
}

#[tokio::test]
async fn no_command_runs_without_names_unless_it_uses_none() {
    let server = RedisServer::start();
    let url = bare(&server);
    store(&manager(&url, "app", "prod"), "k", 1).await;
    let before = count_writes(&server.raw());
    for line in [
        "show k",
        "forget k",
        "resolve k --done=2 --replace",
        "release k --owner 0",
        "watch --times 1",
        "copy --from redis://127.0.0.1:1 --write",
        "record <id> none.csv --ttl 1h",
        "doctor",
        "bench",
        "serve",
    ] {
        let output = lockctl(&url, &line.split(' ').collect::<Vec<_>>());
        assert_eq!(output.code, USAGE_ERROR, "{line}: {output:?}");
        assert!(output.complaints.contains("missing `app`"), "{output:?}");
    }
    assert_eq!(count_writes(&server.raw()), before);
    for words in [&["schema"][..], &["completions", "bash"]] {
        assert_eq!(lockctl(&url, words).code, SUCCESS);
    }
}

#[tokio::test]
async fn the_error_lists_the_names_on_the_backend() {
    let redis = RedisServer::start();
    let server = PostgresServer::start(&[]);
    let database = format!(
        "postgres://{}@{}/{}?sslmode=disable",
        postgres::ROLE,
        server.address(),
        postgres::DATABASE
    );
    store(&manager(&bare(&redis), "shop", "paid"), "a:1", 7).await;
    for (url, more) in [(bare(&redis), ", app=shop&env=paid"), (database, "")] {
        let _guard = manager(&url, "bank", "held")
            .lock("a:1")
            .acquire()
            .await
            .unwrap();
        interrupt(&manager(&url, "bank", "marked"), "a:1").await;
        let output = lockctl(&url, &["ls"]);
        let expected = format!("backend: app=bank&env=held, app=bank&env=marked{more}\n");
        assert!(output.complaints.ends_with(&expected), "{output:?}");
    }
}
