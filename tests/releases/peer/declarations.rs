//! The commands that leave a declaration in each of its states. There is one for each `env`.

use std::env;
use std::time::Duration;

use lockruntime::{LockError, LockManager, OnInterrupted};
use serde_json::{Value, json};

use crate::once::DAY;
use crate::restoring::run_lockctl;

fn connect(environment: &str) -> LockManager {
    let url = env::var("LOCK_URL").expect("the program has started with it");
    let url = url.replace("env=kit", &format!("env={environment}"));
    LockManager::from_url(&url).expect("a valid URL")
}

/// Returns whether the payment has started.
async fn try_payment(manager: &LockManager, id: &str) -> bool {
    let key = format!("order:{id}");
    let once = manager.lock(&key).wait(Duration::from_secs(60)).once(DAY);
    let once = once.on_interrupted(OnInterrupted::Refuse);
    match once.run(async { Ok::<_, LockError>(1) }).await {
        Ok(_) => true,
        Err(error) if format!("{error:#}").contains("has lost its data") => false,
        Err(error) => panic!("{error:#}"),
    }
}

/// Pays as a new process would.
pub(crate) async fn pay(environment: &str, id: &str) -> Value {
    let has_started = try_payment(&connect(environment), id).await;
    json!(if has_started { "paid" } else { "stopped" })
}

/// Pays, deletes the declaration, and makes the manager look for it on a new connection.
pub(crate) async fn lose(environment: &str) -> Value {
    let manager = connect(environment);
    assert!(try_payment(&manager, "before").await);
    let url = env::var("LOCK_URL").expect("the program has started with it");
    let client = redis::Client::open(url).expect("a Redis URL");
    let declaration = format!("lib_mutex_queue:{{lib_lock:tests:{environment}:}}:k");
    let mut commands = redis::pipe();
    commands.del(declaration);
    commands.cmd("CLIENT").arg(("KILL", "TYPE", "pubsub"));
    let mut connection = client.get_connection().expect("the server runs");
    commands.exec(&mut connection).expect("both succeed");
    let is_reported = async || manager.health().await.is_ok_and(|it| !it.is_sound());
    while !is_reported().await {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    json!("lost")
}

pub(crate) fn resume(environment: &str) -> Value {
    run_lockctl(&["resume", "--env", environment])
}
