//! Two instances of a service share a cache, and crowds of HTTP clients ask both for one product.
//! The code to copy is in `products.rs`.
//!
//! ```text
//! cargo run -p examples --features cache --example cache
//! ```
//!
//! That needs no server. To use a real Redis, set `CACHE_URL` for the cache and `LOCK_URL` for the
//! locks, for example to `redis://127.0.0.1:6379` and `redis://127.0.0.1:6379?app=cache&env=dev`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

mod products;
mod state;
mod storage;

use std::collections::BTreeMap;
use std::env;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Json, Router};
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::{LockManager, SingleFlight};
use tokio::task::JoinSet;

use products::{Product, ProductError};
use state::{AppState, copy_key, entry_key};
use storage::Storage;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Each client needs two file descriptors here, and macOS allows 256 by default.
const CLIENTS: usize = 100;

struct Instance {
    state: AppState,
    address: SocketAddr,
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.with_max_level(tracing::Level::WARN).init();
    let cache = match env::var("CACHE_URL") {
        Ok(url) => Storage::redis(&url).map_err(|error| format!("CACHE_URL: {error}"))?,
        Err(_) => Storage::Memory(Arc::default()),
    };
    let memory = MemoryBackend::new();
    let origin_calls = Arc::new(AtomicUsize::new(0));
    let mut instances = Vec::new();
    for _ in 0..2 {
        // Like two processes, they each have their own manager and their own `SingleFlight`s.
        let locks = match env::var_os("LOCK_URL") {
            Some(_) => LockManager::from_env()?,
            None => LockManager::builder().backend(memory.clone()).build()?,
        };
        let state = AppState {
            locks,
            products: SingleFlight::new(),
            stale_products: SingleFlight::new(),
            cache: cache.clone(),
            origin_calls: Arc::clone(&origin_calls),
        };
        instances.push(start(state).await?);
    }

    let send_crowd = async |case: &str, path: &str| {
        let statuses = send_requests(&instances, path).await?;
        let calls = origin_calls.swap(0, Ordering::SeqCst);
        println!("{case}: {CLIENTS} requests, {statuses}; calls to the origin: {calls}");
        Ok::<(), Failure>(())
    };
    // An earlier run may have left these entries.
    delete(&cache, &entry_key(1)).await;
    delete(&cache, &copy_key(1)).await;
    delete(&cache, &entry_key(2)).await;
    send_crowd("a cold cache", "/products/1").await?;
    send_crowd("a warm cache", "/products/1").await?;
    send_crowd("no such product", "/products/2").await?;
    delete(&cache, &entry_key(1)).await;
    send_crowd("a stale product", "/stale/1").await?;
    Ok(())
}

/// Serves one instance. A cache needs neither the layer `RunToEnd` nor `LockManager::serve`.
async fn start(state: AppState) -> Result<Instance, Failure> {
    let app = Router::new()
        .route("/products/{id}", get(products::show))
        .route("/stale/{id}", get(show_stale))
        .with_state(state.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(Instance { state, address })
}

async fn show_stale(
    State(state): State<AppState>,
    Path(id): Path<u64>,
) -> Result<Json<Product>, ProductError> {
    products::product_or_stale(&state, id).await.map(Json)
}

async fn delete(cache: &Storage, key: &str) {
    if let Err(error) = cache.delete(key).await {
        eprintln!("deleting {key}: {error:#}");
    }
}

/// Sends all requests at once, waits for any refresh that they start, and counts their statuses.
async fn send_requests(instances: &[Instance], path: &str) -> Result<String, Failure> {
    let client = reqwest::Client::builder().no_proxy().build()?;
    let mut requests = JoinSet::new();
    for Instance { address, .. } in instances.iter().cycle().take(CLIENTS) {
        requests.spawn(client.get(format!("http://{address}{path}")).send());
    }
    let mut counts: BTreeMap<u16, usize> = BTreeMap::new();
    while let Some(response) = requests.join_next().await {
        *counts.entry(response??.status().as_u16()).or_default() += 1;
    }
    let is_refreshing = |instance: &Instance| instance.state.stale_products.running() > 0;
    while instances.iter().any(is_refreshing) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let describe = |(status, count)| format!("{count} with status {status}");
    let counts: Vec<String> = counts.into_iter().map(describe).collect();
    Ok(counts.join(", "))
}
