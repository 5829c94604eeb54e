//! `users.rs` in virtual time, where a write takes a second. The tests share one table.

use std::time::Duration;

use frameworks::db;
use frameworks::users::{sign_up, sign_up_all, to_http};
use lockruntime::{LockError, testing::TestLocks};

fn list(names: &str) -> Vec<String> {
    names.split(',').map(String::from).collect()
}

#[tokio::test(start_paused = true)]
async fn an_empty_list_succeeds() {
    let locks = TestLocks::new();
    locks.manager().scope(sign_up_all(vec![])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_is_written_once() {
    let locks = TestLocks::new();
    let call = sign_up_all(list("twice,single,twice"));
    locks.manager().scope(call).await.unwrap();
    assert_eq!(["twice", "single"].map(db::count), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_without_a_manager() {
    let error = sign_up_all(list("unmanaged")).await.unwrap_err();
    assert_eq!(to_http(error), (500, "Internal server error".into()));
    assert_eq!(db::count("unmanaged"), 0);
}

#[tokio::test(start_paused = true)]
async fn an_empty_name_fails_the_whole_list() {
    let locks = TestLocks::new();
    let result = locks.manager().scope(sign_up_all(list("valid,"))).await;
    assert_eq!(to_http(result.unwrap_err()).0, 422);
    assert_eq!(db::count("valid"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_stops_the_writes_and_is_an_error() {
    let locks = TestLocks::new();
    let names = (1..=13).map(|number| format!("lost{number}")).collect();
    let call = tokio::spawn(locks.manager().scope(sign_up_all(names)));
    tokio::time::sleep(Duration::from_millis(500)).await;
    locks.forget("user:lost13");
    let error = call.await.unwrap().unwrap_err();
    assert!(error.downcast_ref().is_some_and(LockError::is_lost));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(["lost1", "lost13"].map(db::count), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn lists_in_opposite_orders_and_the_annotated_function_exclude_each_other() {
    let ours = TestLocks::new();
    let theirs = ours.another_process();
    // The attribute escapes the colon, so a key from `format!` would differ.
    let calls = tokio::try_join!(
        ours.manager().scope(sign_up_all(list("a:1,b:2"))),
        theirs.manager().scope(sign_up_all(list("b:2,a:1"))),
        theirs.manager().scope(sign_up("a:1".into())),
        theirs.manager().scope(sign_up("b:2".into())),
    );
    calls.unwrap();
    assert_eq!(["a:1", "b:2"].map(db::count), [1, 1]);
}
