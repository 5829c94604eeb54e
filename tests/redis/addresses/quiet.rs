//! Names that give no reason to move or to warn.

use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, backend_from_url};
use tests::fault::Proxy;
use tests::server::{Settings, documented_rights};
use tests::wire::{APP, ENVIRONMENT};
use tests::{RedisServer, calls, logs, timing};

use super::resolver::Name;
use super::{Site, builder, locks_on, sentinel_url, several_lookups, start_sentinel};

/// Checks that the manager keeps its connection and logs nothing, while the name gives these
/// answers in turn.
async fn assert_unmoved(site: &Site, locks: &LockManager, own: &RedisServer, answers: &[&[u8]]) {
    calls::connect(locks).await;
    let raw = own.raw();
    let subscriptions = raw.calls("subscribe");
    site.name.rotate(answers);
    site.name.until_handled(answers.len()).await;
    assert!(locks_on(locks, own).await);
    assert_eq!(raw.calls("subscribe"), subscriptions, "it has reconnected");
    assert_eq!(site.warnings(), [""; 0]);
    assert_eq!(logs::outages_of(&site.address()), [""; 0]);
    assert!(locks.health().await.unwrap().is_sound());
}

fn run_id(server: &RedisServer) -> String {
    let info: String = server.raw().run(&["INFO", "server"]);
    let mut ids = info.lines().filter_map(|line| line.strip_prefix("run_id:"));
    ids.next().unwrap().to_owned()
}

/// A server at host 2, and a proxy before it at host 1 that reports another `run_id`.
fn start_disguised(disguise: &str) -> (Site, RedisServer, Proxy) {
    let proxy = Proxy::before("");
    let site = Site::on(proxy.port());
    let server = site.start(2);
    proxy.lead_to(&server.address());
    proxy.replace_in_replies(&run_id(&server), &disguise.repeat(40));
    (site, server, proxy)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_steady_name_costs_no_request() {
    let site = Site::new();
    let server = site.start(2);
    let locks = site.manager();
    locks.health().await.unwrap();
    // The order of the addresses, and a further one, make no difference.
    site.name.rotate(&[&[2], &[3, 2]]);
    site.name.until_handled(0).await;
    let monitor = server.monitor();
    let mark = monitor.mark();
    site.name.until_handled(2).await;
    let requests = monitor.since(mark);
    assert!(requests.is_empty(), "{requests:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_rotates_among_the_addresses_of_one_server_changes_nothing() {
    let site = Site::new();
    let server = site.start(2);
    let addresses = "127.0.0.2 127.0.0.3 127.0.0.4";
    server
        .raw()
        .run::<()>(&["CONFIG", "SET", "bind", addresses]);
    assert_unmoved(&site, &site.manager(), &server, &[&[3], &[4, 3]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_whose_addresses_report_other_ids_for_the_same_data_changes_nothing() {
    let (site, server, _proxy) = start_disguised("a");
    assert_unmoved(&site, &site.manager(), &server, &[&[1]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn such_a_service_causes_no_warning_while_it_is_out_of_memory() {
    let (site, server, _proxy) = start_disguised("a");
    let locks = site.manager();
    calls::connect(&locks).await;
    let raw = server.raw();
    raw.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    site.name.point(&[1]);
    site.name.until_handled(2).await;
    let errors: String = raw.run(&["INFO", "errorstats"]);
    assert!(errors.contains("errorstat_OOM"), "{errors}");
    assert_eq!(site.warnings(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_lookup_or_an_address_without_a_server_changes_nothing() {
    let site = Site::new();
    let server = site.start(2);
    assert_unmoved(&site, &site.manager(), &server, &[&[], &[3]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_hides_its_id_changes_nothing() {
    let (site, server, _proxy) = start_disguised("0");
    site.name.point(&[1]);
    let _other = site.start(3);
    assert_unmoved(&site, &site.manager(), &server, &[&[3]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_server_without_info_or_with_another_password_changes_nothing() {
    let site = Site::new();
    let server = site.start(2);
    let _hidden = site.start_with(3, Settings::default().line("rename-command INFO \"\""));
    let _locked = site.start_with(4, Settings::default().password("other"));
    assert_unmoved(&site, &site.manager(), &server, &[&[3, 4]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_without_info_changes_nothing() {
    let site = Site::new();
    let rights = documented_rights(APP, ENVIRONMENT).join(" ");
    let settings = Settings::default().line(&format!("user locks on >word {rights}"));
    let server = site.start_with(2, settings.clone());
    let _other = site.start_with(3, settings);
    let url = site.url("redis").replace("//", "//locks:word@");
    let locks = builder(&url).build().unwrap();
    assert_unmoved(&site, &locks, &server, &[&[3]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_that_hangs_holds_up_nothing_and_gets_no_company() {
    let site = Site::new();
    let server = site.start(2);
    let locks = site.manager();
    let held = locks.lock("boleto:hanging").lease(timing::lease());
    let held = held.acquire().await.unwrap();
    site.name.delay(several_lookups() * 10);
    site.name.until_handled(0).await;
    let lookups = site.name.lookups();
    timing::pass(Duration::from_secs(25)).await;
    assert_eq!(site.name.lookups(), lookups);
    assert!(locks_on(&locks, &server).await);
    held.release().await.unwrap();
    timing::soon("it shuts down", locks.shutdown(several_lookups())).await;
    assert_eq!(site.warnings(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_that_a_sentinel_announces_is_not_watched() {
    let site = Site::new();
    let name = Name::new(&[100]);
    let master = site.start(100);
    let sentinel = start_sentinel(&master, Settings::default());
    // A real sentinel can't look our name up, so the proxy puts it into the replies.
    let proxy = Proxy::before(&sentinel.address());
    proxy.replace_in_replies("127.0.0.100", &name.to_string());
    let locks = builder(&sentinel_url(&proxy.address())).build().unwrap();
    assert!(locks_on(&locks, &master).await);
    let clock = Site::new();
    let _server = clock.start(2);
    let watching = clock.manager();
    calls::connect(&watching).await;
    let lookups = name.lookups();
    assert!(lookups > 0);
    clock.name.until_handled(1).await;
    assert_eq!(name.lookups(), lookups);
}

#[tokio::test]
async fn virtual_time_looks_nothing_up() {
    let site = Site::new();
    let _server = site.start(2);
    let backend = backend_from_url(&format!("redis://{}", site.address())).unwrap();
    let test =
        TestLocks::with(|builder| builder.backend(backend).app("app").environment("prod")).unwrap();
    calls::connect(test.manager()).await;
    test.manager().health().await.unwrap();
    let lookups = site.name.lookups();
    tokio::time::pause();
    timing::pass(Duration::from_secs(3_600)).await;
    // A lookup has its own thread, which needs real time.
    timing::block(timing::moment());
    assert_eq!(site.name.lookups(), lookups);
}
