//! What a free lock in PostgreSQL costs, compared with the least that a durable lock can do, and with an advisory lock.
//!
//! ```text
//! cargo run --release -p tests_postgres --bin lock_cost
//! ```
//!
//! The kinds take turns in short windows, in random order, so a busy machine slows all of them. Each lock has a new key. The others have
//! a connection for each task, and prepared statements. The flush is what the `INSERT` saves if it is lazy. `TMPDIR` chooses the disk.

#![expect(clippy::print_stdout, reason = "the program prints its table")]

use std::error::Error;
use std::time::Instant;

use futures_util::future::join_all;
use lockruntime::LockManager;
use rand::seq::SliceRandom;
use sqlx::PgConnection;
use sqlx::postgres::{PgAdvisoryLock, PgAdvisoryLockKey};
use tests::postgres::{DATABASE, PostgresServer, url};
use tests_postgres::connect;

const RUNS: usize = 5;
/// How many windows each kind has in a run.
const WINDOWS: usize = 8;
/// How many locks each task takes in a window.
const TURNS: usize = 25;

const TABLE: &str = "CREATE TABLE plain (key text PRIMARY KEY, owner bigint, until timestamptz); GRANT ALL ON plain TO app";
const INSERT: &str = "
    INSERT INTO plain VALUES ($1, 1, now() + '30 seconds') ON CONFLICT (key) DO UPDATE SET owner = 1, until = excluded.until
    WHERE plain.until < now() RETURNING set_config('synchronous_commit', $2, true)";
const DELETE: &str = "DELETE FROM plain WHERE key = $1 AND owner = 1 RETURNING set_config('synchronous_commit', 'off', true)";

#[derive(Clone, Copy)]
enum Kind {
    Ours,
    /// A durable `INSERT … ON CONFLICT`, and a lazy `DELETE`.
    Plain,
    Unflushed,
    Advisory,
}

async fn lock_once(
    kind: Kind,
    locks: &LockManager,
    own: &mut PgConnection,
) -> Result<(), Box<dyn Error>> {
    let number = rand::random::<i64>();
    let key = format!("boleto:{number}");
    match kind {
        Kind::Ours => locks.lock(&key).acquire().await?.release().await?,
        Kind::Plain | Kind::Unflushed => {
            let commit = if matches!(kind, Kind::Plain) {
                "on"
            } else {
                "off"
            };
            sqlx::query(INSERT)
                .bind(&key)
                .bind(commit)
                .execute(&mut *own)
                .await?;
            sqlx::query(DELETE).bind(&key).execute(own).await?;
        }
        Kind::Advisory => {
            let lock = PgAdvisoryLock::with_key(PgAdvisoryLockKey::BigInt(number));
            lock.acquire(own).await?.release_now().await?;
        }
    }
    Ok(())
}

/// The mean time of each kind, in milliseconds.
async fn run(locks: &LockManager, connections: &mut [PgConnection]) -> [f64; 4] {
    let mut windows = [Kind::Ours, Kind::Plain, Kind::Unflushed, Kind::Advisory].repeat(WINDOWS);
    windows.shuffle(&mut rand::rng());
    let (mut means, count) = ([0.0; 4], (connections.len() * WINDOWS * TURNS) as f64);
    for kind in windows {
        let task = async |own: &mut PgConnection| {
            let began = Instant::now();
            for _ in 0..TURNS {
                lock_once(kind, locks, own)
                    .await
                    .expect("nothing fails here");
            }
            began.elapsed().as_secs_f64()
        };
        let seconds: f64 = join_all(connections.iter_mut().map(task))
            .await
            .iter()
            .sum();
        *means.get_mut(kind as usize).expect("one for each kind") += seconds * 1e3 / count;
    }
    means
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    assert!(
        std::env::args().len() == 1,
        "lock_cost takes no arguments, and has no gate"
    );
    let server = PostgresServer::start(&["fsync=on", "shared_buffers=128MB"]);
    server.sql(DATABASE).run(TABLE);
    let url = url(&server.address(), DATABASE);
    println!(
        "| tasks | `connections` | lockruntime | `INSERT` and `DELETE` | ratio (range of {RUNS} runs) | sqlx's advisory lock | flush |"
    );
    println!("|---|---|---|---|---|---|---|");
    for (tasks, size) in [(1, 4), (16, 4), (16, 16)] {
        let locks =
            LockManager::from_url(&format!("{url}&connections={size}")).expect("the URL is valid");
        let mut connections = join_all((0..tasks).map(|_| connect(&url))).await;
        // opens the connections, and prepares the statements
        run(&locks, &mut connections).await;
        let mut runs = [[0.0; 4]; RUNS];
        for one in &mut runs {
            *one = run(&locks, &mut connections).await;
        }
        let ratio = |[ours, plain, ..]: [f64; 4]| ours / plain;
        runs.sort_by(|one, other| ratio(*one).total_cmp(&ratio(*other)));
        let [least, _, median, _, most] = runs;
        let [ours, plain, unflushed, advisory] = median;
        println!(
            "| {tasks} | {size} | {ours:.2} ms | {plain:.2} ms | {:.2} ({:.2} to {:.2}) | {advisory:.2} ms | {:.2} ms |",
            ratio(median),
            ratio(least),
            ratio(most),
            plain - unflushed
        );
    }
}
