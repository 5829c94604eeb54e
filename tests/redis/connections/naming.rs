//! A manager that shares its locks needs both `app` and `env`.

use lockruntime::{LockManager, LockManagerBuilder, backend_from_url};
use tests::RedisServer;

fn refusal(builder: LockManagerBuilder) -> String {
    builder.build().unwrap_err().to_string()
}

#[test]
fn a_missing_or_empty_name_is_refused_with_the_pair_of_the_stored_data() {
    let server = RedisServer::start();
    for (query, missing, pair) in [
        ("", "no `app` and no `env`.", "app=app&env=prod:"),
        ("?app=boletos", "no `env`.", "app=boletos&env=prod:"),
        ("?app=boletos&env=", "no `env`.", "app=boletos&env=prod:"),
        ("?app=&env=staging", "no `app`.", "app=app&env=staging:"),
    ] {
        let url = format!("redis://{}{query}", server.address());
        let error = refusal(LockManager::builder().url(&url).environment(""));
        assert!(error.contains(missing) && error.contains(pair), "{error}");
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
        assert!(error.contains("app=app&env=prod:"), "{error}");
        assert!(error.contains(".environment("), "{error}");
    }
    for builder in builders() {
        builder.app("shop").environment("dev").build().unwrap();
    }
}
