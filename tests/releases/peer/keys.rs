//! The commands that build the key `order:<id>` in each way that a program can.

use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock, key};
use serde_json::{Value, json};

use crate::api::{raw, work};
use crate::once::DAY;

#[distributed_lock(
    key = "order:<id>",
    once = "24h",
    on_interrupted = "run",
    mode = "reject",
    result_name = "pay",
    ignore(body)
)]
async fn by_attribute(id: &str, body: impl Future<Output = u32>) -> Result<u32, LockError> {
    Ok(body.await)
}

#[cfg_attr(
    not(feature = "unreleased"),
    distributed_lock(key = "order:<id>", with(id = &event["id"]), once = "24h", on_interrupted = "run", mode = "reject", result_name = "pay", ignore(event, body))
)]
#[cfg_attr(
    feature = "unreleased",
    distributed_lock(key = "order:<id>", with(id = event["id"].to_string()), once = "24h", on_interrupted = "run", mode = "reject", result_name = "pay", ignore(event, body))
)]
async fn by_json(event: Value, body: impl Future<Output = u32>) -> Result<u32, LockError> {
    Ok(body.await)
}

async fn call(
    manager: &LockManager,
    way: &str,
    id: &str,
    body: impl Future<Output = u32>,
) -> Result<u32, LockError> {
    let built = key!("order:<id>");
    let text = format!("order:{id}");
    let request = match way {
        "attribute" => return by_attribute(id, body).await,
        "json" => return by_json(json!({ "id": id }), body).await,
        "macro" => manager.lock(&built),
        "raw" => manager.lock(raw(&text)),
        _ => panic!("unknown way: {way}"),
    };
    let once = request.once(DAY).on_interrupted(OnInterrupted::Run);
    let done = once.try_run(work(async { Ok(body.await) })).await?;
    done.map(|done| done.value)
}

/// Answers with the id of the process that has run the function, or with "busy".
pub(crate) async fn pay(manager: &LockManager, way: &str, id: &str) -> Value {
    match call(manager, way, id, async { std::process::id() }).await {
        Ok(process) => json!(process),
        Err(error) if error.is_busy() => json!("busy"),
        Err(error) => panic!("{error:#}"),
    }
}

/// Starts a function that never ends, and answers when it runs.
pub(crate) async fn hold(manager: &LockManager, way: &str, id: &str) -> Value {
    let (enter, entered) = tokio::sync::oneshot::channel();
    let body = async move {
        enter.send(()).expect("the command waits");
        std::future::pending().await
    };
    let manager = manager.clone();
    let [way, id] = [way, id].map(str::to_owned);
    tokio::spawn(async move { call(&manager, &way, &id, body).await });
    entered.await.expect("the function runs");
    json!("held")
}
