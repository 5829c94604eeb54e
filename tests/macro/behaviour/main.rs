//! What an annotated function does: it excludes, it keeps the order of drops, it returns what its body returned.

mod attribute;
mod drop_order;
mod effects;
mod exclusion;
mod fingerprints;
mod guard;
mod holding;
mod keys;
mod leader;
mod limits;
mod literal_keys;
mod manager;
mod on_mark;
mod or_else;
mod outcomes;
mod reentry;
mod replays;
mod results;
mod send;
mod single_flight;
mod sizes;
mod skip;
mod stolen_jobs;
mod support;
mod to_the_end;
mod when;
