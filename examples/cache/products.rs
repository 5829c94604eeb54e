//! The code to copy. `examples/recipes/cache.md` says what it needs of your `AppState`.

use super::state::AppState;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Product {
    pub(crate) name: String,
    pub(crate) cents: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ProductError {
    NotFound,
    Unavailable(String),
}

pub(crate) type Outcome = Result<Product, ProductError>;

use std::time::Duration;

use tokio::time::timeout;

const CACHE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn product(state: &AppState, id: u64) -> Outcome {
    if let Ok(Some(outcome)) = timeout(CACHE_TIMEOUT, state.cached(id)).await {
        return outcome;
    }
    let join = || state.products.run(id, || fill(state.clone(), id));
    // In a shutdown, actix-web can stop the worker that runs the load, so try a second time.
    let shared = match join().await {
        Err(_) => join().await,
        shared => shared,
    };
    shared.unwrap_or_else(|error| Err(ProductError::Unavailable(error.to_string())))
}

async fn fill(state: AppState, id: u64) -> Outcome {
    let lock = state.locks.lock(lockruntime::key!("cache:product:<id>"));
    let lock = lock.lease(Duration::from_secs(5));
    // The lock only saves work, so go on after any error. Trying first notices an outage sooner.
    let _guard = match lock.clone().try_acquire().await {
        Err(error) if error.is_busy() => lock.wait(Duration::from_secs(10)).acquire().await,
        other => other,
    };
    // The previous holder may have filled the cache since the miss.
    if let Ok(Some(outcome)) = timeout(CACHE_TIMEOUT, state.cached(id)).await {
        return outcome;
    }
    let loaded = timeout(Duration::from_secs(8), state.load(id)).await;
    let outcome = loaded.unwrap_or(Err(ProductError::Unavailable("timed out".into())));
    let mut ttl = Duration::from_secs(60);
    if let Err(ProductError::Unavailable(cause)) = &outcome {
        eprintln!("loading product {id}: {cause}");
        ttl = Duration::from_secs(1);
    }
    if let Err(error) = timeout(CACHE_TIMEOUT, state.store(id, &outcome, ttl)).await {
        eprintln!("caching product {id}: {error:#}");
    }
    outcome
}

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

pub(crate) async fn show(
    State(state): State<AppState>,
    Path(id): Path<u64>,
) -> Result<Json<Product>, ProductError> {
    product(&state, id).await.map(Json)
}

impl IntoResponse for ProductError {
    fn into_response(self) -> Response {
        match self {
            Self::NotFound => StatusCode::NOT_FOUND.into_response(),
            // The cause can name your origin, so don't send it.
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        }
    }
}

pub(crate) async fn product_or_stale(state: &AppState, id: u64) -> Outcome {
    let cached = timeout(CACHE_TIMEOUT, state.cached(id)).await;
    if let Ok(Some(outcome @ (Ok(_) | Err(ProductError::NotFound)))) = cached {
        return outcome;
    }
    let Ok(Some(stale)) = timeout(CACHE_TIMEOUT, state.last_good(id)).await else {
        return product(state, id).await;
    };
    // Nobody waits for a refresh, so without a limit, one crawler could start thousands.
    if state.stale_products.running() < 32 {
        let owned = state.clone();
        let refresh = async move || product(&owned, id).await;
        drop(state.stale_products.run(id, refresh));
    }
    stale
}
