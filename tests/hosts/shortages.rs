//! A process that can't start a thread, open a file, or find its user's name.

use std::os::unix::fs::PermissionsExt;

use tests::fault::{Close, Proxy};
use tests::postgres::{DATABASE, PostgresServer, url};
use tests::server::{ClientCertificate, Folder, Port, Settings};
use tests::{RedisServer, timing};

use crate::guest::Guest;

const NO_THREAD: &str = "can't start a thread to look up the host";

fn reconnect_without(resource: &str, host: &str, cause: Option<&str>) {
    let redis = RedisServer::start();
    let postgres = PostgresServer::start(&[]);
    let proxies = [redis.address(), postgres.address()].map(|server| Proxy::before(&server));
    let [first, second] = proxies.each_ref().map(|it| format!("{host}:{}", it.port()));
    let urls = [redis.url_at(&first), url(&second, DATABASE)];
    for (proxy, url) in proxies.iter().zip(urls) {
        let mut guest = Guest::with_manager(&url);
        guest.must("wait");
        guest.must(&format!("deny {resource}"));
        proxy.cut(Close::Reset);
        if let Some(cause) = cause {
            // A connection that was being opened before the limit can outlive the first cut.
            timing::block_until(cause, timing::timeout(), || {
                proxy.cut(Close::Reset);
                guest.ask("try").contains(cause)
            });
            guest.must(&format!("allow {resource}"));
        }
        guest.must("wait");
    }
}

#[test]
fn a_limit_on_threads_is_named_and_survived() {
    reconnect_without("threads", "localhost", Some(NO_THREAD));
}

#[test]
fn an_ip_address_needs_no_thread() {
    reconnect_without("threads", "127.0.0.1", None);
}

#[test]
fn a_limit_on_files_is_named_and_survived() {
    reconnect_without("files", "127.0.0.1", Some("open files"));
}

#[test]
fn without_a_thread_the_loaded_certificates_stay_in_use() {
    let server = RedisServer::with(Settings::default().tls(ClientCertificate::Unasked));
    let (address, certificates) = server.tls();
    let folder = Folder::new("readable");
    let ca = folder.path().join("ca.pem");
    std::fs::write(&ca, certificates.text("ca.pem")).unwrap();
    for path in [folder.path(), &ca] {
        std::fs::set_permissions(path, PermissionsExt::from_mode(0o755)).unwrap();
    }
    let url = format!("rediss://{address}?tls_ca={}", ca.display());
    let mut guest = Guest::with_manager(&url);
    guest.must("wait");
    guest.must("deny threads");
    let killed: u32 = server.raw().run(&["CLIENT", "KILL", "LADDR", &address]);
    assert!(killed > 0);
    guest.must("wait");
}

#[test]
fn every_kind_of_redis_names_why_it_cannot_connect() {
    let ports = [(); 3].map(|()| Port::claim());
    let [a, b, c] = ports
        .each_ref()
        .map(|it| format!("localhost:{}", it.number()));
    for url in [
        format!("redis://{a}"),
        format!("redis+sentinel://{a}/master"),
        format!("redis+cluster://{a}"),
        format!("redlock://{a},{b},{c}"),
    ] {
        let mut guest = Guest::with_manager(&url);
        guest.await_error("os error");
        guest.must("deny threads");
        guest.await_error(NO_THREAD);
    }
}

#[test]
fn building_a_manager_without_a_thread_is_an_error_in_async_code_too() {
    let mut guest = Guest::start();
    guest.must("deny threads");
    let error = guest.ask("build memory://");
    assert!(error.contains("watchdog thread"), "{error}");
}

#[test]
fn a_thread_that_starts_on_demand_starts_after_the_shortage() {
    const URL: &str = "none://?app=tests&env=kit";
    let healthy = Guest::with_manager(URL).ask("health");
    for resource in ["threads", "files"] {
        let mut guest = Guest::with_manager(URL);
        guest.must(&format!("deny {resource}"));
        assert_ne!(guest.ask("health"), healthy);
        guest.must(&format!("allow {resource}"));
        assert_eq!(guest.ask("health"), healthy);
    }
}

#[test]
fn a_url_without_a_user_fails_with_an_error_about_the_user() {
    let server = PostgresServer::start(&[]);
    let url = format!("postgres://{}/missing", server.address());
    // Only root can become a user without a name. Anybody else gets as far as the server.
    let is_nameless = rustix::process::geteuid().is_root();
    let cause = if is_nameless {
        "name a user"
    } else {
        "does not exist"
    };
    Guest::with_manager(&url).await_error(cause);
}
