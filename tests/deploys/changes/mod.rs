//! The recipes and the table of `guide/key_changes.md`, with two versions side by side.

mod backend;
mod background;
mod once;
mod plain;
mod results;
mod routes;
mod rows;
mod short_stop;
mod startup;

use std::time::Duration;

use Version::{Middle, New, Old};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const SECOND: Duration = Duration::from_secs(1);
/// This outlasts the default lease.
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Version {
    Old,
    Middle,
    New,
}

/// The versions that get a request and its retry, in each deploy and in each rollback.
const NEIGHBORS: [(Version, Version); 5] = [
    (Old, Middle),
    (Middle, Old),
    (Middle, Middle),
    (Middle, New),
    (New, Middle),
];

/// How the first attempt ends. A timeout and a crash come after the charge.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Success,
    Decline,
    Timeout,
    Crash,
}

/// Each pair of neighbors with each ending.
fn list_cases() -> impl Iterator<Item = (Version, Ending, Version)> {
    let endings = [
        Ending::Success,
        Ending::Decline,
        Ending::Timeout,
        Ending::Crash,
    ];
    endings
        .into_iter()
        .flat_map(|ending| NEIGHBORS.map(|(first, retry)| (first, ending, retry)))
}
