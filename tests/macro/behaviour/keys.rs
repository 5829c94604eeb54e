//! Computed values in keys and fingerprints, and the attribute's key at run time.

use std::cell::Cell;
use std::collections::HashMap;

use lockruntime::{LockError, LockManager, distributed_lock, key};
use proptest::prelude::*;
use serde::Serialize;
use serde_json::json;

fn own_key() -> Result<String, LockError> {
    Ok(lockruntime::current().unwrap().key().to_string())
}

#[derive(Serialize)]
struct Order {
    id: Option<u64>,
    items: HashMap<(u8, u8), String>,
}

impl Order {
    fn new(id: Option<u64>, items: u8) -> Self {
        let items = (0..items).map(|item| ((item, 0), "x".to_owned())).collect();
        Self { id, items }
    }

    fn shard(&self) -> u64 {
        self.id.unwrap_or(0) % 4
    }
}

#[tokio::test]
async fn a_value_of_a_key_can_be_computed() {
    #[distributed_lock(key = ["shard:<order.shard()>:<id>:<name>", "name:<name>"], with(id = order.id.unwrap_or(0), name = name.to_lowercase()))]
    async fn ship(order: Order, (name, _): (String, u8)) -> Result<(String, String), LockError> {
        drop(order);
        Ok((own_key()?, name))
    }
    let locks = LockManager::memory();
    // in a task, so the future is `Send`; and the function has its own `name`
    let shipped = tokio::spawn(locks.scope(ship(Order::new(Some(7), 0), ("A:B".to_owned(), 0))));
    assert_eq!(
        shipped.await.unwrap().unwrap(),
        ("shard:3:7:a%3Ab".to_owned(), "A:B".to_owned())
    );
}

#[tokio::test]
async fn a_value_is_computed_once_and_only_for_a_lock() {
    #[distributed_lock(key = "order:<id>", with(id = { count.set(count.get() + 1); id.unwrap() }), when = id.is_some(), once = "1h", on_interrupted = "run", fingerprint = "<id>")]
    async fn pay(id: Option<u64>, count: &Cell<u8>) -> Result<u8, LockError> {
        Ok(count.get())
    }
    let (locks, count) = (LockManager::memory(), Cell::new(0));
    assert_eq!(locks.scope(pay(None, &count)).await.unwrap(), 0);
    assert_eq!(locks.scope(pay(Some(1), &count)).await.unwrap(), 1);
}

#[tokio::test]
async fn a_fingerprint_is_any_value_with_serialize() {
    #[distributed_lock(key = "order", once = "1h", on_interrupted = "run", fingerprint = (&order, note))]
    async fn pay(order: Order, note: Option<&str>) -> Result<usize, LockError> {
        Ok(order.items.len())
    }
    let locks = LockManager::memory();
    for _ in 0..2 {
        assert_eq!(
            locks.scope(pay(Order::new(None, 50), None)).await.unwrap(),
            50
        );
    }
    for (order, note) in [
        (Order::new(None, 49), None),
        (Order::new(Some(0), 50), None),
        (Order::new(None, 50), Some("")),
    ] {
        let other = locks.scope(pay(order, note)).await;
        assert!(
            matches!(other, Err(LockError::OtherRequest { .. })),
            "{other:?}"
        );
    }
    let text = lockruntime::fingerprint(&(Order::new(None, 50), None::<&str>)).unwrap();
    let by_hand = locks
        .lock("order")
        .once(std::time::Duration::from_secs(60))
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .fingerprint(&text);
    assert_eq!(
        by_hand
            .run(async || Ok::<usize, ()>(0))
            .await
            .unwrap()
            .unwrap()
            .value,
        50
    );
}

#[distributed_lock(
    key = "k%{{:<a>:<b>",
    once = "1h",
    on_interrupted = "run",
    mode = "reject"
)]
async fn annotated(a: &str, b: &str) -> Result<String, LockError> {
    own_key()
}

async fn names_the_same_lock(locks: &LockManager, a: &str, b: &str) {
    let text = key!("k%{{:<a>:<second>", second = b);
    let guard = locks
        .lock_all([&text, &key!("other")])
        .acquire()
        .await
        .unwrap();
    assert!(locks.scope(annotated(a, b)).await.unwrap_err().is_busy());
    assert!(locks.snapshot(&text).await.unwrap().held.is_some());
    assert!(guard.held_lock().of(&text).is_some());
    let held = guard.key().to_string();
    _ = locks.evict(&text, guard.owner_token()).await.unwrap();
    assert_eq!(locks.scope(annotated(a, b)).await.unwrap(), held);
    let stored = locks.result::<String>(&text).await.unwrap();
    assert!(matches!(stored, lockruntime::ResultLookup::Found(_)));
    assert_eq!(
        locks.forget_result(&text).await.unwrap(),
        lockruntime::Forgotten::Deleted
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn every_method_reaches_the_key_of_the_attribute(a in "[a:%3A{}\u{fdd0}\\n]{1,6}", b in ".{1,4}", times in prop_oneof![Just(1), Just(600)]) {
        futures_executor::block_on(names_the_same_lock(&LockManager::memory(), &a.repeat(times), &b));
    }
}

#[tokio::test]
async fn the_macro_refuses_an_empty_value_as_the_attribute_does() {
    let (locks, id) = (LockManager::memory(), "");
    let error = locks.lock(key!("boleto:<id>")).acquire().await.unwrap_err();
    assert!(
        error.to_string().contains("the value of <id> is empty"),
        "{error}"
    );
    assert_eq!(key!("boleto:<id>", id = 42), lockruntime::raw("boleto:42"));
}

#[distributed_lock(key = "order:<id>", with(small = tenant.to_lowercase(), id = format!("{small}-{number:03}")))]
async fn formatted((tenant, number): (&str, u8)) -> Result<String, LockError> {
    own_key()
}

#[tokio::test]
async fn a_computed_value_can_name_arguments_inside_a_format_string() {
    let key = LockManager::memory().scope(formatted(("ACME", 7))).await;
    assert_eq!(key.unwrap(), "order:acme-007");
}

/// 0.6.0 displayed the value itself, so the expected keys are the ones that it stored.
#[tokio::test]
async fn to_string_keeps_the_key_that_a_json_value_had() {
    #[distributed_lock(key = "event:<id>", with(id = event["id"].to_string()))]
    async fn computed(event: &serde_json::Value) -> Result<String, LockError> {
        own_key()
    }
    #[distributed_lock(key = "event:<id.to_string()>")]
    async fn called(id: &serde_json::Value) -> Result<String, LockError> {
        own_key()
    }
    let locks = LockManager::memory();
    for (id, expected) in [
        (json!("evt_1"), r#"event:"evt_1""#),
        (json!("urn:a%b"), r#"event:"urn%3Aa%25b""#),
        (json!(""), r#"event:"""#),
        (json!(7), "event:7"),
        (json!(1.5), "event:1.5"),
        (json!({"a": [true]}), r#"event:%7B"a"%3A[true]%7D"#),
    ] {
        let event = json!({"id": id});
        assert_eq!(locks.scope(computed(&event)).await.unwrap(), expected);
        assert_eq!(locks.scope(called(&id)).await.unwrap(), expected);
        let key = key!("event:<id>", id = id.to_string());
        let guard = locks.lock(&key).acquire().await.unwrap();
        assert_eq!(guard.key().to_string(), expected);
    }
}

#[tokio::test]
async fn a_fingerprint_can_have_a_json_value() {
    #[distributed_lock(key = "a", once = "1h", on_interrupted = "run", fingerprint = "<body>")]
    async fn pay(body: serde_json::Value) -> Result<(), LockError> {
        Ok(())
    }
    let locks = LockManager::memory();
    locks.scope(pay(json!({"cents": 1}))).await.unwrap();
    let other = locks.scope(pay(json!({"cents": 2}))).await;
    assert!(matches!(other, Err(LockError::OtherRequest { .. })));
}

#[test]
fn the_type_of_a_value_can_be_inferred_after_its_key() {
    let name = |id| key!("order:<id>");
    assert_eq!(name("7"), key!("order:<id>", id = 7));
    let parsed = "7".parse().unwrap();
    assert_eq!(key!("order:<id>", id = parsed), name("7"));
    assert_eq!(7_u64.min(parsed), 7);
    for index in 6..7 {
        assert_eq!(key!("order:<id>", id = index + 1), name("7"));
    }
}
