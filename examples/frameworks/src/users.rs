//! The locked functions, which don't depend on a framework.

use crate::db;

// Begin frameworks.md
use lockruntime::{LockError, distributed_lock, web::LockProblem};

pub type Error = Box<dyn std::error::Error + Send + Sync>;

// Give your database a timeout below `max_hold`, which can't stop a write that was sent.
#[distributed_lock(key = "user:<name>", wait = "5s", max_hold = "14s")]
pub async fn sign_up(name: String) -> Result<(), Error> {
    Ok(db::insert_if_absent(&name).await?)
}

pub fn to_http(error: Error) -> (u16, String) {
    tracing::warn!("the request failed: {error:#}");
    match error.downcast_ref::<LockError>().map(LockProblem::from) {
        Some(problem) => (problem.status(), problem.to_string()),
        None => (500, "Internal server error".into()),
    }
}

use lockruntime::{LockManager, key};
use std::time::Duration;

pub async fn sign_up_all(names: Vec<String>) -> Result<(), Error> {
    if names.is_empty() {
        return Ok(()); // `lock_all` rejects an empty list.
    }
    let locks = LockManager::current().ok_or("no lock manager is set")?;
    locks
        .lock_all(names.iter().map(|name| key!("user:<name>")))
        .wait(Duration::from_secs(5))
        .max_hold(Duration::from_secs(14))
        .run(async || {
            for name in &names {
                db::insert_if_absent(name).await?;
            }
            Ok(())
        })
        .await?
}
// End frameworks.md
