//! The commands that leave a declaration in each of its states. There is one for each `env`.

use std::env;
use std::time::Duration;

use lockruntime::{LockError, LockManager};
use serde_json::{Value, json};

use crate::api;
use crate::once::DAY;
use crate::restoring::run_lockctl;

fn url_for(environment: &str) -> String {
    let url = env::var("LOCK_URL").expect("the program has started with it");
    url.replace("env=kit", &format!("env={environment}"))
}

fn connect(environment: &str) -> LockManager {
    LockManager::from_url(&url_for(environment)).expect("a valid URL")
}

/// Returns whether the payment has started.
async fn try_payment(manager: &LockManager, id: &str) -> bool {
    let key = format!("order:{id}");
    let once = manager
        .lock(api::raw(&key))
        .wait(Duration::from_secs(60))
        .once(DAY);
    let once = once.on_interrupted(api::REFUSE);
    match once.run(api::work(async { Ok::<_, LockError>(1) })).await {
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

pub(crate) fn init(environment: &str) -> Value {
    run_lockctl(&["init", "--url", &url_for(environment)])
}
