//! `LockManager::serve`, and jobs, consumers and leaders. Most tests run the pages' code as
//! processes with scaled durations; `pages/guide/services` has that program.

// The example's files expect each other at the crate's root.
#[expect(unreachable_pub, reason = "the file is that of the guide")]
#[path = "../../examples/boletos/bank.rs"]
mod bank;
#[expect(unreachable_pub, reason = "the file is that of the guide")]
#[path = "../../examples/boletos/payments.rs"]
mod payments;

mod advice;
mod banks;
mod boletos;
mod calendars;
mod changes;
mod consumer_example;
mod elections;
#[path = "../pages/recipes/mod.rs"]
mod everyday;
mod first_hour;
mod flags;
mod fleet;
mod handlers;
mod inner_calls;
mod jobs;
mod leaders;
mod one_run;
mod pending;
mod recipes;
mod reconciling;
mod repairs;
mod requests;
mod rolling;
mod seats;
mod serve;
mod tenants;
mod term_tasks;
mod terms;
