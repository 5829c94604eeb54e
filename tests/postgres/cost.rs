//! What a fenced transaction with one `INSERT` costs, compared with a plain one.
//!
//! ```text
//! cargo run --release -p tests_postgres --bin transaction_cost
//! ```
//!
//! All kinds of transactions take turns in one run, in random order, so a busy machine slows all of them. Each has a new key. Its lock is
//! acquired before the clock starts. The flush is what a plain transaction saves with `synchronous_commit = off`. `TMPDIR` chooses the disk.

#![expect(clippy::print_stdout, reason = "the program prints its table")]

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::LockManager;
use rand::seq::SliceRandom;
use sqlx::{PgConnection, PgPool};
use tests_postgres::{Postgres, ROLE, pool};

const RUNS: usize = 5;
/// How many transactions of each kind a client makes in a run.
const TURNS: usize = 200;

#[derive(Clone, Copy)]
enum Kind {
    Plain,
    Fenced,
    Unflushed,
}

struct Bench {
    locks: LockManager,
    db: PgPool,
    unflushed: PgPool,
}

impl Bench {
    async fn time(&self, kind: Kind) -> Result<Duration, Box<dyn std::error::Error>> {
        let key = format!("boleto:{}", rand::random::<u64>());
        let guard = self.locks.lock(&key).acquire().await?;
        let insert = async |tx: &mut PgConnection| {
            let insert = sqlx::query("INSERT INTO ledger (payment) VALUES ($1)");
            insert.bind(&key).execute(tx).await
        };
        let plain = async |db: &PgPool| {
            let mut tx = db.begin().await?;
            insert(&mut tx).await?;
            tx.commit().await
        };
        let began = Instant::now();
        match kind {
            Kind::Plain => plain(&self.db).await?,
            Kind::Unflushed => plain(&self.unflushed).await?,
            Kind::Fenced => _ = guard.transaction(&self.db, insert).await??,
        }
        Ok(began.elapsed())
    }

    /// The mean time of each kind, in milliseconds.
    async fn run(&self, clients: u32) -> [f64; 3] {
        let client = async |_| {
            let mut times = Vec::new();
            let mut kinds = [Kind::Plain, Kind::Fenced, Kind::Unflushed].repeat(TURNS);
            kinds.shuffle(&mut rand::rng());
            for kind in kinds {
                times.push((kind, self.time(kind).await.expect("nothing fails here")));
            }
            times
        };
        let times = join_all((0..clients).map(client)).await.concat();
        std::array::from_fn(|place| {
            let of_kind = times.iter().filter(|(kind, _)| *kind as usize == place);
            let sum: Duration = of_kind.map(|(_, time)| *time).sum();
            sum.as_secs_f64() * 1e3 / f64::from(clients) / TURNS as f64
        })
    }
}

#[tokio::main]
async fn main() {
    let postgres = Postgres::start(&[]).await;
    postgres.create_bank("bank", "read committed").await;
    let url = postgres.url(ROLE, "bank");
    let bench = Bench {
        locks: LockManager::memory(),
        // more connections than clients, because a connection takes a moment to return to its pool
        db: pool(&url, 32),
        unflushed: pool(&format!("{url}?options=-c%20synchronous_commit%3Doff"), 32),
    };
    println!("| clients | plain | fenced | fenced / plain (range of {RUNS} runs) | flush |");
    println!("|---|---|---|---|---|");
    for clients in [1, 16] {
        // opens the connections
        bench.run(clients).await;
        let mut runs = [[0.0; 3]; RUNS];
        for run in &mut runs {
            *run = bench.run(clients).await;
        }
        let ratio = |[plain, fenced, _]: [f64; 3]| fenced / plain;
        runs.sort_by(|one, other| ratio(*one).total_cmp(&ratio(*other)));
        let [least, _, median, _, most] = runs;
        let [plain, fenced, unflushed] = median;
        println!(
            "| {clients} | {plain:.2} ms | {fenced:.2} ms | {:.2} ({:.2} to {:.2}) | {:.2} ms |",
            ratio(median),
            ratio(least),
            ratio(most),
            plain - unflushed
        );
    }
}
