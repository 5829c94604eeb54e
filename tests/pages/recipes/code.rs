//! The Rust blocks of the page and its recipes that aren't in `examples/cache`, with no other
//! import than the reader's own types.

use super::partner::seconds;
use super::state::{AppState, Reply, Request, Response, Tokens, says_token_is_invalid};

// Begin recipes.md
use std::time::Duration;

use lockruntime::distributed_lock;
use tokio::time::{sleep, timeout};

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;
// End recipes.md

// Begin refresh_token.md
use std::sync::Arc;

use lockruntime::SingleFlight;

/// Each caller gets a clone of the error, and a `Box` isn't `Clone`.
type SharedFailure = Arc<dyn std::error::Error + Send + Sync>;
/// The key is the account and the version of its tokens.
pub(super) type Refreshes = SingleFlight<(u64, i64), Result<Tokens, SharedFailure>>;

pub(super) async fn fresh_tokens(state: &AppState, account: u64) -> Result<Tokens, Failure> {
    let tokens = state.tokens(account).await?;
    if tokens.is_fresh() {
        return Ok(tokens);
    }
    let rotation = state.locks.scope(rotate(state.clone(), account));
    let work = async || rotation.await.map_err(Arc::from);
    let shared = state.refreshes.run((account, tokens.version), work);
    Ok(shared.await??)
}

#[distributed_lock(
    key = "tokens:<account>",
    wait = "15s",
    on_lost = "continue",
    max_hold = "60s"
)]
async fn rotate(state: AppState, account: u64) -> Result<Tokens, Failure> {
    // The previous holder may have spent the refresh token that this caller saw.
    let old = state.tokens(account).await?;
    if old.is_fresh() {
        return Ok(old);
    }
    let new = state.exchange(&old.refresh).await?;
    // This is the only copy of the new tokens, so keep trying until `max_hold`.
    while let Err(error) = state.replace(account, old.version, &new).await {
        eprintln!("saving the tokens of account {account}: {error:#}");
        sleep(Duration::from_millis(500)).await;
    }
    state.tokens(account).await
}

pub(super) async fn call_provider(state: &AppState, account: u64) -> Result<Response, Failure> {
    let tokens = fresh_tokens(state, account).await?;
    let response = state.call_api(&tokens.access).await?;
    if !says_token_is_invalid(&response) {
        return Ok(response);
    }
    state.expire(account, tokens.version).await?;
    let tokens = fresh_tokens(state, account).await?;
    state.call_api(&tokens.access).await
}
// End refresh_token.md

// Begin recipes.md
pub(super) async fn migrate_if_needed(state: &AppState) -> Result<(), Failure> {
    if state.has_pending_migrations().await? {
        state.locks.scope(migrate(state)).await?;
    }
    Ok(())
}

#[distributed_lock(key = "migrations", wait = "1h", endless = true)]
async fn migrate(state: &AppState) -> Result<(), Failure> {
    state.apply_pending_migrations().await
}
// End recipes.md

// Begin provider_customer.md
pub(super) async fn customer(state: &AppState, user: u64) -> Result<String, Failure> {
    match state.saved_customer(user).await? {
        Some(id) => Ok(id),
        None => state.locks.scope(create_customer(state, user)).await,
    }
}

#[distributed_lock(key = "customer:<user>", wait = "15s", max_hold = "14s")]
async fn create_customer(state: &AppState, user: u64) -> Result<String, Failure> {
    if let Some(id) = state.saved_customer(user).await? {
        return Ok(id);
    }
    let generation = state.customer_generation(user).await?;
    let idempotency_key = format!("customer:{user}:{generation}");
    let id = state.create_at_provider(user, &idempotency_key).await?;
    state.save_customer(user, &id).await
}
// End provider_customer.md

// Begin recipes.md
pub(super) async fn call_partner(
    state: &AppState,
    request: Request,
    wait: Duration,
) -> Result<Reply, Failure> {
    let lock = state.locks.lock("partner").permits(5).wait(wait);
    let permit = lock.acquire().await?;
    let state = state.clone();
    let (reply, replied) = tokio::sync::oneshot::channel();
    // The task keeps the permit while the partner may be working, even if this caller is dropped.
    tokio::spawn(async move {
        let _permit = permit;
        let outcome = timeout(Duration::from_secs(30), state.send(request)).await;
        let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let has_replied = outcome.is_ok();
        drop(reply.send(outcome));
        if !has_replied {
            // Use the longest time for which your partner works on a request.
            sleep(seconds(120)).await;
        }
    });
    replied.await?
}
// End recipes.md
