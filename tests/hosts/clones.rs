//! Managers with one id, as in clones of a snapshot that was taken after the manager was built.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::future::join_all;
use lockruntime::LockManager;
use tests::fault::{Flow, Proxy};
use tests::masters::Masters;
use tests::postgres::{DATABASE, PostgresServer, url};
use tests::server::manager_builder;
use tests::{RedisServer, calls, timing};

thread_local! {
    static IS_BEFORE_SNAPSHOT: Cell<bool> = const { Cell::new(false) };
}

/// Replaces libc's function, so that all clones draw the same numbers before their snapshot.
#[expect(unsafe_code, reason = "a manager's id comes straight from this call")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> libc::c_long {
    let written = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
    if IS_BEFORE_SNAPSHOT.get() && written > 0 {
        unsafe { buffer.write_bytes(0x5a, length) };
    }
    written
}

async fn restore_clone(url: &str) -> LockManager {
    let builder = calls::patient(manager_builder(url)).heartbeat(timing::heartbeat());
    IS_BEFORE_SNAPSHOT.set(true);
    let locks = builder.release_timeout(timing::timeout()).build().unwrap();
    IS_BEFORE_SNAPSHOT.set(false);
    let guard = locks.lock("first-call").acquire().await.unwrap();
    assert_eq!(guard.owner_token().process().to_string(), "5a".repeat(8));
    guard.release().await.unwrap();
    locks
}

async fn contend(url: &str) {
    let clones = [restore_clone(url).await, restore_clone(url).await];
    let is_inside = AtomicBool::new(false);
    let callers = clones.iter().cycle().take(4).map(async |locks| {
        for _ in 0..5 {
            let guard = locks.lock("contended").acquire().await.unwrap();
            assert!(!is_inside.swap(true, SeqCst), "two holders at once");
            timing::pass(timing::short_body()).await;
            is_inside.store(false, SeqCst);
            guard.release().await.unwrap();
        }
    });
    join_all(callers).await;
}

/// The reply to a release names the sibling's ticket, and arrives when the sibling holds the lock.
async fn hand_off_to_a_sibling(server: &str, url_at: impl Fn(&str) -> String) {
    const KEY: &str = "handed-off";
    let proxy = Proxy::before(server);
    let first = restore_clone(&url_at(&proxy.address())).await;
    let sibling = restore_clone(&url_at(server)).await;
    let guard = first.lock(KEY).acquire().await.unwrap();
    let release = async {
        let is_queued = || async { !sibling.snapshot(KEY).await.unwrap().waiting.is_empty() };
        timing::until_async("the sibling waits", is_queued).await;
        proxy.flow(Flow::Pass, Flow::Hold);
        guard.release().await
    };
    let take_over = async {
        let guard = sibling.lock(KEY).acquire().await;
        proxy.flow(Flow::Pass, Flow::Pass);
        guard
    };
    let ((), guard) = tokio::try_join!(release, take_over).unwrap();
    // This call would wait for any cleanup that its manager has started for the key.
    let intruder = first.lock(KEY).try_acquire().await;
    assert!(intruder.is_err(), "two holders at once");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn clones_exclude_each_other_on_redis() {
    let server = RedisServer::start();
    hand_off_to_a_sibling(&server.address(), |address| server.url_at(address)).await;
    contend(&server.url()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn clones_exclude_each_other_on_postgres() {
    let server = PostgresServer::start(&[]);
    hand_off_to_a_sibling(&server.address(), |address| url(address, DATABASE)).await;
    contend(&url(&server.address(), DATABASE)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn clones_exclude_each_other_on_a_quorum() {
    let masters = Masters::start(3);
    contend(&masters.url()).await;
}
