//! Tests of the code in the README and the guide. `copies.rs` says which files have it.

mod copies;
mod deployment;
mod events;
mod fencing;
mod instance;
mod set_up;
mod snippets;
mod table;
mod within_batch;
mod within_service;

use sqlx::PgPool;
use tests_postgres::{execute, pool};

use crate::bank::SERVERS;

/// A new database with these migrations, as `#[sqlx::test]` makes it.
async fn database(name: &str, migrations: &[&str]) -> (String, PgPool) {
    SERVERS.postgres.create(name, "read committed").await;
    let url = SERVERS.postgres.url("postgres", name);
    execute(&url, &migrations.concat()).await;
    let db = pool(&url, 2);
    (url, db)
}
