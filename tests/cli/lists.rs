//! What lists cost on Redis, and what they do with data and permissions that they don't expect.

use lockruntime::{BackendErrorKind, LockManager};
use tests::lockctl::lockctl;
use tests::server::{Raw, Settings, documented_rights, lock_url, manager_builder};
use tests::{RedisServer, wire};

use crate::interrupt;

fn bytes_sent(server: &Raw) -> u64 {
    let info: String = server.run(&["INFO", "stats"]);
    let mut lines = info.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("total_net_output_bytes:"));
    bytes.unwrap().trim().parse().unwrap()
}

#[tokio::test]
async fn lists_leave_the_names_of_results_on_the_server() {
    let server = RedisServer::start();
    let (locks, raw) = (server.manager(), server.raw());
    let fill = "for n = 1, 20000 do for _, suffix in ipairs({ '}:d', '}:n' }) do
                    redis.call('SET', 'lib_mutex_queue:{' .. ARGV[1] .. n .. suffix, 1, 'EX', 3600)
                end end";
    raw.run::<()>(&["EVAL", fill, "0", &wire::record("boleto:")]);
    interrupt(&locks, "boleto:0").await;
    let before = bytes_sent(&raw);
    assert_eq!(locks.list("*").await.unwrap().locks, []);
    assert_eq!(locks.list_interrupted("*").await.unwrap().keys.len(), 1);
    // An empty list also searches the other environments.
    assert_eq!(lockctl(&server.url(), &["ls"]).code, 0);
    assert_eq!(
        lockctl(&server.url(), &["ls", "--interrupted", "x"]).code,
        0
    );
    let sent = bytes_sent(&raw) - before;
    assert!(sent < 200_000, "{sent} bytes, and the names have 2 MB");
}

#[tokio::test]
async fn the_check_for_keys_without_a_ttl_works_page_by_page() {
    let server = RedisServer::start();
    let fill = "for n = 1, 2000 do redis.call('SET', ARGV[1] .. n, 1) end";
    let prefix = wire::record("boleto:");
    server.raw().run::<()>(&["EVAL", fill, "0", &prefix]);
    let monitor = server.monitor();
    let start = monitor.mark();
    let info = server.manager().server_info().await.unwrap();
    let expiry = info[0].checks.iter().find(|check| check.topic == "expiry");
    assert!(expiry.unwrap().result.starts_with("2000 keys"), "{info:?}");
    let seen = monitor.since(start);
    let pages = seen.split(|command| command.name().eq_ignore_ascii_case("scan"));
    let largest = pages.map(<[_]>::len).max().unwrap();
    assert!(largest < 1_000, "{largest} names were kept at once");
}

#[tokio::test]
async fn a_list_finds_locks_with_the_shortest_keys_and_any_characters() {
    let server = RedisServer::start();
    let locks = server.manager();
    let keys = ["a", "a:d", "a[1]", "a\\b", "ab", "aéb", "é"];
    let mut guards = Vec::new();
    for key in keys {
        guards.push(locks.lock(key).acquire().await.unwrap());
    }
    let list = async |pattern| {
        let locks = locks.list(pattern).await.unwrap().locks;
        Vec::from_iter(locks.into_iter().map(|lock| lock.key))
    };
    assert_eq!(list("*").await, keys);
    for key in keys {
        assert_eq!(list(key).await, [key]);
    }
    assert_eq!(list("a?b").await, ["a\\b", "aéb"]);
}

#[tokio::test]
async fn foreign_data_in_place_of_marks_is_a_gap() {
    let server = RedisServer::start();
    let locks = server.manager();
    interrupt(&locks, "boleto:1").await;
    let marks = format!("{}:m", wire::queue("boleto:2"));
    server.raw().run::<()>(&["SET", &marks, "foreign"]);
    let list = locks.list_interrupted("*").await.unwrap();
    assert_eq!(list.keys.len(), 1);
    assert!(list.gaps[0].contains("boleto:2"), "{list:?}");
}

#[tokio::test]
async fn a_list_of_marks_that_can_not_be_read_is_an_error_and_not_empty() {
    let rights = documented_rights("*", "*").join(" ");
    let user = format!("user locks on >password {rights}");
    let server = RedisServer::with(Settings::default().line(&user));
    let without_scan = manager_builder(&lock_url("locks:password@", &server.address()));
    let error = without_scan.build().unwrap().list_interrupted("*").await;
    assert_eq!(error.unwrap_err().kind(), BackendErrorKind::Permission);

    let masters = tests::masters::Masters::start(3);
    let none = LockManager::from_url("none://?app=a&env=b").unwrap();
    for locks in [masters.manager(), none] {
        let error = locks.list_interrupted("*").await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Unsupported, "{error}");
    }
}
