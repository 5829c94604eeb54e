//! Pays boletos under random faults, and then counts the rows of a ledger that has no unique constraint.
//!
//! ```text
//! cargo run -p tests_postgres --bin ledger -- --minutes 10 --seed 1
//! cargo run -p tests_postgres --bin ledger -- --minutes 1 --seed 1 --without-transaction
//! cargo run -p tests_postgres --bin ledger -- --minutes 10 --seed 1 --within
//! cargo run -p tests_postgres --bin ledger -- --minutes 10 --seed 1 --mixed
//! ```
//!
//! Four processes request the same payments, with their locks in a Redis behind Sentinel. Meanwhile they are killed and paused inside their
//! transactions, and drop calls that wait for a table. Connections break around `COMMIT`, logins are refused with an unknown code, Redis is
//! emptied and fails over, and PostgreSQL crashes while the role has `synchronous_commit = off`. At the end, every payment is requested once
//! more.
//!
//! The processes use `transaction`. With `--within` they use `within`, and there is no Redis. With `--mixed`, two of them use each.

#![expect(clippy::print_stdout, reason = "the program prints its report")]

mod bank;
mod census;
mod judge;
mod outage;
mod stage;
mod worker;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tests_postgres::Kind;

use bank::Way;
use stage::Stage;

/// Pays boletos under random faults. Exit code 1: a payment is missing or was made twice, a reply was false, or the server had too many
/// connections.
#[derive(Debug, Parser)]
struct Arguments {
    /// For how long. The run goes on until every kind of fault has happened
    #[arg(long, default_value = "1", value_parser = minutes)]
    minutes: Duration,
    /// Determines the order of the faults, but not how the machine schedules the processes
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The control: `once` with a plain transaction, to show that double payments are found
    #[arg(long)]
    without_transaction: bool,
    /// Keep the locks in the same PostgreSQL, instead of Redis
    #[arg(long)]
    locks_in_postgres: bool,
    /// All processes open their transactions themselves and use `within`, without Redis
    #[arg(long, conflicts_with_all = ["without_transaction", "locks_in_postgres"])]
    within: bool,
    /// Half of the processes use `within`, and the others `transaction` with `evict(false)`
    #[arg(long, conflicts_with_all = ["without_transaction", "locks_in_postgres", "within"])]
    mixed: bool,
    /// The client library
    #[arg(long, value_enum, default_value_t = Kind::chosen())]
    driver: Kind,
    /// Run as one of the processes that pay
    #[arg(long, hide = true)]
    worker: Option<String>,
}

impl Arguments {
    /// The processes take these ways in turn.
    fn ways(&self) -> &'static [Way] {
        if self.without_transaction {
            &[Way::Control]
        } else if self.within {
            &[Way::Within]
        } else if self.mixed {
            &[Way::TransactionWithoutEviction, Way::Within]
        } else {
            &[Way::Transaction]
        }
    }
}

fn minutes(text: &str) -> Result<Duration, Box<dyn std::error::Error + Send + Sync>> {
    Ok(Duration::try_from_secs_f64(text.parse::<f64>()? * 60.0)?)
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Some(order) = &arguments.worker {
        let order = serde_json::from_str(order).expect("the driver has written it");
        worker::work(order).await;
        return ExitCode::SUCCESS;
    }
    let mut stage = Stage::start(&arguments).await;
    let (began, mut random) = (Instant::now(), StdRng::seed_from_u64(arguments.seed));
    let mut round = stage.round();
    loop {
        round.shuffle(&mut random);
        for &fault in &round {
            stage.strike(fault, &mut random).await;
        }
        if began.elapsed() >= arguments.minutes
            && stage.has_had_all_faults()
            && stage.has_mixed_results().await
        {
            break;
        }
    }
    let Arguments { seed, driver, .. } = arguments;
    println!("{:.0?} of faults, seed {seed}, {driver:?}", began.elapsed());
    println!("{}", stage.faults());
    let [within, transaction] = stage.results().await;
    println!("results in PostgreSQL: {within} of `within`, {transaction} of `transaction`");
    let verdict = stage.end().await.judge();
    println!("{verdict}");
    match verdict.holds() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}
