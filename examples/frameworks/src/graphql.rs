//! Locked resolvers of async-graphql, and the axum handler that makes their errors safe to show.

use async_graphql::{EmptySubscription, Object, Request, Response};
use axum::{Json, Router, extract::State, routing::post};
use lockruntime::{LockError, distributed_lock};

use crate::{db, users};

type Schema = async_graphql::Schema<Query, Mutation, EmptySubscription>;

struct Query;

#[Object]
impl Query {
    async fn exists(&self, name: String) -> bool {
        db::count(&name) > 0
    }
}

struct Mutation;

#[Object]
impl Mutation {
    // Begin frameworks.md
    #[distributed_lock(key = "user:<name>", wait = "5s", max_hold = "14s")]
    async fn sign_up(&self, name: String) -> async_graphql::Result<bool> {
        db::insert_if_absent(&name).await?;
        Ok(true)
    }
    // End frameworks.md

    /// Locks in the service layer, whose error wraps ours.
    async fn sign_up_all(&self, names: Vec<String>) -> Result<bool, users::Error> {
        users::sign_up_all(names).await?;
        Ok(true)
    }

    /// Replays its result to every caller. A result that is private needs the user in its key.
    #[distributed_lock(key = "invite:<name>", once = "24h", wait = "5s", max_hold = "14s")]
    async fn invite(&self, name: String) -> async_graphql::Result<bool> {
        println!("inviting {name}");
        Ok(true)
    }
}

// Begin frameworks.md
async fn graphql(State(schema): State<Schema>, Json(request): Json<Request>) -> Json<Response> {
    let mut response = schema.execute(request).await;
    for error in &mut response.errors {
        let wrapped = || error.source::<users::Error>()?.downcast_ref();
        if let Some(cause) = error.source::<LockError>().or_else(wrapped) {
            tracing::warn!(%cause, "the request failed");
            let problem = lockruntime::web::LockProblem::from(cause);
            error.message = problem.to_string();
            let extensions = error.extensions.get_or_insert_default();
            extensions.set("code", problem.problem_type());
        }
    }
    Json(response)
}
// End frameworks.md

pub fn routes() -> Router {
    let schema = Schema::new(Query, Mutation, EmptySubscription);
    Router::new()
        .route("/graphql", post(graphql))
        .with_state(schema)
}
