//! Locked resolvers of async-graphql behind axum, whose errors are safe to show to a client.
//!
//! Copy this file as your `main.rs`, and replace the resolvers and `db`. It needs:
//!
//! ```text
//! cargo add lockruntime --git URL --features axum    # URL is the address of its repository
//! cargo add async-graphql@7 --features dataloader
//! cargo add async-graphql-axum@7 axum@0.8
//! cargo add futures-util tokio tracing tracing-subscriber --features tokio/full
//!
//! export LOCK_URL='redis://127.0.0.1:6379?app=shop&env=dev'
//! ```
//!
//! In your own schema, follow these rules:
//!
//! 1. Replace the lock's errors in every response, also of a batch or a subscription, because their
//!    `Display` has the key. The extension `SafeErrors` sends the text of a `LockProblem` instead.
//! 2. Call `locks.install()` too, because subscriptions and data loaders run in tasks that
//!    `RunToEnd` doesn't reach.
//! 3. Lock a resolver that has several steps. A refusal inside it then becomes `lock-half-way`,
//!    unless it comes from a data loader.
//! 4. Keep `IdempotencyKeys` off this route, because GraphQL answers a refusal with 200, which that
//!    layer would store and replay. Use `once` instead, with the tenant and the user in its key,
//!    because a replay skips the function's checks.
//! 5. Don't accept a mutation over a WebSocket, because a disconnect drops it midway, so that a
//!    retry can write again.
//!
//! A lock's error has a `code` in its `extensions`, which only speaks of the step that needed the
//! lock. One that ends in `lock-busy`, `lock-wait-timed-out`, `lock-unavailable` or
//! `lock-shutting-down` says that this step didn't start, but the resolver's earlier steps and the
//! request's other mutations may have run. After `lock-lost`, `lock-hold-cap-reached` or
//! `lock-half-way`, the work was stopped midway. The comments describe async-graphql 7.2.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_graphql::dataloader::{DataLoader, Loader};
use async_graphql::extensions::{
    Extension, ExtensionContext, ExtensionFactory, NextRequest, NextSubscribe,
};
use async_graphql::{Context, EmptyMutation, EmptySubscription, Object, Schema, Subscription};
use async_graphql::{Request, Response, Result, ServerError};
use async_graphql_axum::GraphQLSubscription;
use axum::{Json, Router, extract::State, routing::post};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use lockruntime::web::{LockProblem, RunToEnd, shutdown_signal};
use lockruntime::{LockError, LockManager, distributed_lock};

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);

    let locks = LockManager::from_env()?;
    // A WebSocket and a `DataLoader` run in tasks of their own, which the layer doesn't reach.
    locks.install()?;
    // The layer lets a mutation that has its lock finish after its client has disconnected.
    let app = routes().layer(RunToEnd::new(locks.clone()));
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    let budget = Duration::from_secs(20); // your supervisor must wait longer
    Ok(locks.serve(shutdown_signal(), budget, server).await?)
}

/// Keep `IdempotencyKeys` off these routes. GraphQL answers a refusal with 200, so that layer would
/// store it, and replay it to every retry. Use `once` instead, as `send_invitation` does.
pub fn routes() -> Router {
    let schema = Schema::build(Query, Mutation, EmptySubscription).extension(SafeErrors);
    // The socket has no mutations, because a disconnect would drop one and release its lock while
    // its write is in flight, so a retry would write again.
    let socket_schema = Schema::build(Query, EmptyMutation, Feed).extension(SafeErrors);
    Router::new()
        .route("/graphql", post(execute))
        .route_service("/ws", GraphQLSubscription::new(socket_schema.finish()))
        .with_state(schema.finish())
}

/// Your authentication middleware puts this into the request's extensions.
#[derive(Clone)]
pub struct Caller {
    pub tenant: u64,
    pub user: u64,
}

async fn execute(
    State(schema): State<Schema<Query, Mutation, EmptySubscription>>,
    caller: Option<axum::Extension<Caller>>,
    Json(mut request): Json<Request>,
) -> Json<Response> {
    if let Some(axum::Extension(caller)) = caller {
        request = request.data(caller);
    }
    // One busy key fails a loader's whole batch, so requests don't share a loader.
    let loader = DataLoader::new(UserLoader, tokio::spawn);
    Json(schema.execute(request.data(loader)).await)
}

/// async-graphql sends each error's `Display` to the client, and that of a `LockError` has the key.
/// Add this to every schema, where it also covers batches and sockets.
pub struct SafeErrors;

impl ExtensionFactory for SafeErrors {
    fn create(&self) -> Arc<dyn Extension> {
        Arc::new(Self)
    }
}

#[async_graphql::async_trait::async_trait]
impl Extension for SafeErrors {
    async fn request(&self, context: &ExtensionContext<'_>, next: NextRequest<'_>) -> Response {
        replace_errors(next.run(context).await)
    }

    fn subscribe<'s>(
        &self,
        context: &ExtensionContext<'_>,
        responses: BoxStream<'s, Response>,
        next: NextSubscribe<'_>,
    ) -> BoxStream<'s, Response> {
        next.run(context, responses).map(replace_errors).boxed()
    }
}

/// Hides every error that `?` has converted, because any type can wrap a `LockError`. A client
/// still sees a string literal, and a text from `async_graphql::Error::new`, `extend` or
/// `extend_with`, which have no source. So never use those on an error that can come from a lock.
fn replace_errors(mut response: Response) -> Response {
    for error in &mut response.errors {
        if error.source.is_none() || error.source::<&str>().is_some() {
            continue;
        }
        tracing::warn!(error = error.message, "the request failed");
        if let Some(problem) = find_lock_error(error).map(LockProblem::from) {
            error.message = problem.to_string();
            let extensions = error.extensions.get_or_insert_default();
            extensions.set("code", problem.problem_type());
        } else {
            error.message = "Internal server error".into();
        }
    }
    response
}

/// async-graphql only finds a source by its exact type. So add your own wrapper here, such as
/// `anyhow::Error`, or its client gets no `code`.
fn find_lock_error(error: &ServerError) -> Option<&LockError> {
    let boxed = || error.source::<Failure>()?.downcast_ref();
    error.source::<LockError>().or_else(boxed)
}

// Names are unique across tenants here. If yours repeat, put the tenant into every key.
struct Mutation;

#[Object]
impl Mutation {
    // Give your database a timeout below `max_hold`, which can't stop a write that was sent.
    #[distributed_lock(key = "user:<name>", wait = "5s", max_hold = "14s")]
    async fn sign_up(&self, name: String) -> Result<bool> {
        db::insert_if_absent(&name).await?;
        Ok(true)
    }

    // A resolver with several steps needs the attribute itself, which turns a refused step into
    // `lock-half-way`. Otherwise the client is told to try again, and repeats the earlier steps.
    // A `DataLoader`'s task knows nothing of this lock, so its refusal keeps its own code, and it
    // would wait in vain for this key.
    #[distributed_lock(key = "user:<name>", wait = "5s", max_hold = "14s")]
    async fn join_teams(&self, name: String, teams: Vec<String>) -> Result<bool> {
        for team in &teams {
            add_member(team, &name).await?;
        }
        Ok(true)
    }

    // A replay skips the function with `once`, so check permissions here, outside it.
    async fn invite(&self, context: &Context<'_>, name: String) -> Result<bool> {
        let caller = context.data_opt::<Caller>().ok_or("Sign in first")?;
        send_invitation(caller, &name).await
    }
}

#[distributed_lock(key = "team:<team>", wait = "5s", max_hold = "8s")]
async fn add_member(team: &str, name: &str) -> Result<(), Failure> {
    Ok(db::insert_if_absent(&format!("{name} in {team}")).await?)
}

// Without the tenant and the user in this key, one caller would get another's stored result.
// The key has both fields of `caller`, which the macro can't see, so `ignore` names it.
#[distributed_lock(
    key = "invite:<caller.tenant>:<caller.user>:<name>",
    once = "24h",
    on_interrupted = "run",
    ignore(caller),
    wait = "5s",
    max_hold = "14s"
)]
async fn send_invitation(caller: &Caller, name: &str) -> Result<bool> {
    let Caller { tenant, user } = caller;
    db::insert_if_absent(&format!("{user} of {tenant} invites {name}")).await?;
    Ok(true)
}

pub struct Query;

#[Object]
impl Query {
    async fn exists(&self, context: &Context<'_>, name: String) -> Result<bool> {
        let loader = context.data_opt::<DataLoader<UserLoader>>();
        let loader = loader.ok_or("Send queries over HTTP")?;
        Ok(loader.load_one(name).await? == Some(true))
    }
}

struct UserLoader;

impl Loader<String> for UserLoader {
    type Value = bool;
    // A loader's error must be `Clone`. This one is, and keeps the `LockError` as its source.
    type Error = async_graphql::Error;

    async fn load(&self, names: &[String]) -> Result<HashMap<String, bool>> {
        let mut users = HashMap::new();
        for name in names {
            users.insert(name.clone(), find_user(name).await?);
        }
        Ok(users)
    }
}

struct Feed;

#[Subscription]
impl Feed {
    // A disconnect drops this stream at any point, so only read in it.
    async fn exists(&self, name: String) -> impl Stream<Item = Result<bool>> {
        stream::repeat(name).then(|name| async move {
            tokio::time::sleep(Duration::from_secs(1)).await;
            find_user(&name).await
        })
    }
}

#[distributed_lock(key = "user:<name>", access = "read", wait = "5s", max_hold = "14s")]
async fn find_user(name: &str) -> Result<bool> {
    Ok(db::count(name) > 0)
}

/// A stand-in for your database: a table in memory, with slow writes and no `UNIQUE` constraint.
pub mod db {
    use std::io;
    use std::sync::Mutex;
    use std::time::Duration;

    static ROWS: Mutex<Vec<String>> = Mutex::new(Vec::new());

    pub fn count(name: &str) -> usize {
        let rows = ROWS.lock().unwrap();
        rows.iter().filter(|row| *row == name).count()
    }

    pub async fn insert_if_absent(name: &str) -> io::Result<()> {
        if count(name) == 0 {
            println!("inserting {name}");
            // A database also finishes a statement whose caller has been dropped.
            tokio::spawn(insert(name.to_owned())).await??;
            println!("inserted {name}");
        }
        Ok(())
    }

    async fn insert(name: String) -> io::Result<()> {
        // A test decides when writes finish, so that it doesn't depend on the machine's speed.
        if std::env::var_os("WRITES_WAIT_FOR_STDIN").is_some() {
            tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await?;
        } else {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        ROWS.lock().unwrap().push(name);
        Ok(())
    }
}
