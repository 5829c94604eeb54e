//! Generates programs of plain and `once` calls, runs them in virtual time, and judges them by the
//! manual. `README.md` has the commands.
//!
//! | File | Job |
//! |---|---|
//! | `program.rs`, `generator.rs` | A program as data, and how a seed chooses it |
//! | `interpreter/` | Runs it through the public API |
//! | `history.rs`, `recorder.rs` | What its user could see, and how that is recorded |
//! | `rules/` | The manual's promises, and their exceptions |
//! | `search.rs` | Tries many seeds, and counts the exceptions |
//! | `shrink.rs`, `print.rs` | Make a failure small and readable |
//! | `found.rs` | Named tests for combinations that have gone wrong |

mod found;
mod generator;
mod history;
mod interpreter;
mod print;
mod program;
mod recorder;
mod rules;
mod search;
mod shrink;

use std::time::{Duration, Instant};

use search::search;

const SHORT_RUN: u64 = 2_800;
const ALL_FIXED: u64 = 16_800;

#[test]
fn the_fixed_programs_keep_the_rules() {
    search(0..SHORT_RUN).assert_shares();
}

#[test]
fn further_fixed_programs_keep_the_rules() {
    search(SHORT_RUN..ALL_FIXED).assert_shares();
}

#[test]
#[ignore = "draws new programs for ten minutes; ./tests/run --long runs it"]
fn new_programs_keep_the_rules() {
    let first = read_number("LOCK_TEST_CALLS_SEED").unwrap_or(rand::random_range(0..1 << 48));
    let seconds = read_number("LOCK_TEST_CALLS_SECONDS").unwrap_or(600);
    let end = Instant::now() + Duration::from_secs(seconds);
    let tally = search((first..).take_while(|seed| *seed == first || Instant::now() < end));
    // In a small sample, chance alone can exceed a ceiling.
    if tally.programs >= ALL_FIXED {
        tally.assert_shares();
    }
}

fn read_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("set {variable} to a whole number, not {text:?}")))
}
