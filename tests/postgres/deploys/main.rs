//! `LockManager::serve`, and jobs, consumers and leaders. Most tests run the pages' code as
//! processes with scaled durations; `pages/services` has that program.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail by panicking")]

mod boletos;
mod consumer_example;
mod elections;
mod first_hour;
mod flags;
mod fleet;
mod handlers;
mod jobs;
mod leaders;
mod one_run;
mod pending;
mod recipes;
mod reconciling;
mod repairs;
mod requests;
mod rolling;
mod serve;
mod term_tasks;
mod terms;
