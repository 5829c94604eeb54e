//! What a payment costs with `within` and with `transaction`, compared with the code that people write by hand.
//!
//! ```text
//! cargo run --release -p tests_postgres --bin payment_cost -- [--gate] [--short] [WORD...]
//! ```
//!
//! With `--gate`, a figure beyond its gate makes the run fail. `--short` measures well enough for the gates, but not for `results.md`. Words
//! choose the parts whose names contain one of them: the loads in `payment/speed.rs`, `requests`, `log` and `instructions`. `TMPDIR` chooses
//! the disk.

#![expect(clippy::print_stdout, reason = "the program prints its tables")]

mod payment {
    pub(crate) mod counts;
    pub(crate) mod delay;
    pub(crate) mod rival;
    pub(crate) mod speed;
}

use payment::{counts, speed};
use tests::RedisServer;
use tests::server::Settings;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A sentence for each figure that is beyond its gate.
type Misses = Vec<String>;

fn main() -> Outcome<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [verb, call @ ..] if verb == counts::CHILD => counts::pay_as_child(call),
        _ => measure(&arguments),
    }
}

#[tokio::main]
async fn measure(arguments: &[String]) -> Outcome<()> {
    // A run with a misspelled flag, or one that measures nothing, would pass all gates.
    let mut parts = vec!["requests", "log", "instructions"];
    parts.extend(speed::LOADS.iter().map(|load| load.name));
    for argument in arguments {
        let is_flag = argument == "--gate" || argument == "--short";
        if !is_flag && !parts.iter().any(|part| part.contains(argument)) {
            return Err(format!("{argument} is neither a flag nor in the name of a part").into());
        }
    }
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let words = Vec::from_iter(arguments.iter().filter(|word| !word.starts_with('-')));
    let is_chosen = |name: &str| words.is_empty() || words.iter().any(|word| name.contains(*word));
    let redis = RedisServer::with(Settings::default().append_only());
    let mut misses = Misses::new();
    let loads = Vec::from_iter(speed::LOADS.into_iter().filter(|load| is_chosen(load.name)));
    if !loads.is_empty() {
        misses.extend(speed::print(&redis, &loads, has("--short")).await?);
    }
    if is_chosen("requests") {
        misses.extend(counts::print_requests(&redis).await?);
    }
    if is_chosen("log") {
        misses.extend(counts::print_log().await?);
    }
    if is_chosen("instructions") {
        misses.extend(counts::print_instructions().await);
    }
    for miss in &misses {
        println!("beyond its gate: {miss}");
    }
    match misses.is_empty() || !has("--gate") {
        true => Ok(()),
        false => Err("a figure is beyond its gate".into()),
    }
}
