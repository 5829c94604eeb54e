//! `transaction` and the storage `postgres://` on a real PostgreSQL, directly and through PgBouncer.

#[macro_use]
mod bank;

mod attribute;
mod backend;
mod chaos;
mod commits;
mod current_schema;
mod cut_off;
mod drivers;
mod dropped;
mod effects;
mod ended;
mod every_lock;
mod fencing;
mod holders;
mod lockctl;
mod mistakes;
mod mistyped_urls;
mod names;
mod once;
mod outcomes;
#[path = "../pages/guide/mod.rs"]
mod pages;
mod pauses;
mod pool;
mod refusals;
mod results;
mod schema;
mod server;
mod settings;
mod steps;
mod storages;
mod upgrade;
mod within;
mod within_sql;
