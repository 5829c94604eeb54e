//! What a payment with `once` costs with `within` and with `transaction`, compared with the table of keys that people write by hand.
//!
//! ```text
//! cargo run --release -p tests_postgres --bin payment_cost
//! ```
//!
//! The work is one `INSERT`, with sqlx 0.9. The rivals take turns in short windows, in random order, so a busy machine slows all of them.
//! `TMPDIR` chooses the disk. With `--gate`, a ratio below its gate makes the run fail.

#![expect(clippy::print_stdout, reason = "the program prints its tables")]

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lockruntime::{Claimed, LockManager, distributed_lock};
use rand::seq::SliceRandom;
use sqlx::{PgConnection, PgPool};
use tests::RedisServer;
use tests_postgres::{Postgres, ROLE, Steps, execute, pool};

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const RUNS: usize = 5;
/// How many windows each rival has in a run.
const WINDOWS: usize = 4;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const TABLE: &str =
    "CREATE TABLE paid (key text PRIMARY KEY, receipt bigint); GRANT ALL ON paid TO PUBLIC";
const BOOK: &str = "INSERT INTO ledger (payment) VALUES ($1) RETURNING receipt";

/// How the calls of a window arrive.
#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    fsync: &'static str,
    /// How many keys are paid at once, and how many calls each of them gets at once.
    keys: usize,
    copies: usize,
    /// How many keys follow each other in a window.
    turns: u32,
    pool: u32,
    /// How long the function takes besides its `INSERT`.
    pause: Duration,
    /// The worst ratios that pass, in the order of the columns: at most a fifth below those of a fast machine.
    gates: [f64; 3],
}

/// The pool has more connections than there are tasks, because a connection takes a moment to return.
const STEADY: Load = Load {
    name: "16 tasks, `fsync = off`",
    fsync: "fsync=off",
    keys: 16,
    copies: 1,
    turns: 40,
    pool: 24,
    pause: Duration::ZERO,
    gates: [0.55, 0.26, 0.20],
};
const LOADS: [Load; 3] = [
    STEADY,
    Load {
        name: "16 tasks, with flushes",
        fsync: "fsync=on",
        gates: [0.62, 0.29, 0.22],
        ..STEADY
    },
    Load {
        name: "a storm of retries",
        fsync: "fsync=on",
        keys: 8,
        copies: 8,
        turns: 2,
        pool: 10,
        pause: Duration::from_millis(50),
        gates: [0.74, 2.12, 1.46],
    },
];

/// One way to pay once.
#[derive(Clone)]
struct Rival {
    way: Way,
    db: PgPool,
}

#[derive(Clone)]
enum Way {
    TableOfKeys,
    Within(LockManager),
    Transaction(LockManager),
}

async fn work(tx: &mut PgConnection, key: &str, pause: Duration) -> Outcome<i64> {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    Ok(sqlx::query_scalar(BOOK).bind(key).fetch_one(tx).await?)
}

#[distributed_lock(key = "<key>", once = "24h", within = tx, manager = locks)]
async fn work_once(
    locks: &LockManager,
    tx: &mut PgConnection,
    key: &str,
    pause: Duration,
) -> Outcome<i64> {
    work(tx, key, pause).await
}

impl Rival {
    async fn pay(&self, key: &str, pause: Duration) -> Outcome<i64> {
        match &self.way {
            Way::TableOfKeys => self.pay_by_hand(key, pause).await,
            Way::Within(locks) => {
                let mut tx = self.db.begin().await?;
                let receipt = work_once(locks, &mut tx, key, pause).await?;
                tx.commit().await?;
                Ok(receipt)
            }
            Way::Transaction(locks) => {
                let once = locks.lock(key).once(DAY);
                let call = once.transaction(&self.db, async |tx| work(tx, key, pause).await);
                Ok(call.await??.value)
            }
        }
    }

    async fn pay_by_hand(&self, key: &str, pause: Duration) -> Outcome<i64> {
        let mut tx = self.db.begin().await?;
        let claim = sqlx::query("INSERT INTO paid (key) VALUES ($1) ON CONFLICT DO NOTHING");
        if claim.bind(key).execute(&mut *tx).await?.rows_affected() == 0 {
            let stored = sqlx::query_scalar("SELECT receipt FROM paid WHERE key = $1");
            return Ok(stored.bind(key).fetch_one(&mut *tx).await?);
        }
        let receipt = work(&mut tx, key, pause).await?;
        let store = sqlx::query("UPDATE paid SET receipt = $2 WHERE key = $1");
        store.bind(key).bind(receipt).execute(&mut *tx).await?;
        tx.commit().await?;
        Ok(receipt)
    }

    /// How long one window takes.
    async fn window(&self, load: Load) -> Duration {
        let began = Instant::now();
        let payer = |_| {
            let rival = self.clone();
            tokio::spawn(async move {
                for _ in 0..load.turns {
                    let key = new_key();
                    let calls = (0..load.copies).map(|_| rival.pay(&key, load.pause));
                    let receipts: Outcome<Vec<_>> = join_all(calls).await.into_iter().collect();
                    assert!(receipts.expect("nothing fails here").is_sorted_by(i64::eq));
                }
            })
        };
        for ended in join_all((0..load.keys).map(payer)).await {
            ended.expect("nothing fails here");
        }
        began.elapsed()
    }
}

fn new_key() -> String {
    format!("boleto:{}", rand::random::<u64>())
}

async fn server(fsync: &str) -> Postgres {
    let postgres = Postgres::start(&[fsync]).await;
    postgres.create_bank("bank", "read committed").await;
    execute(&postgres.url("postgres", "bank"), TABLE).await;
    postgres
}

/// By hand, with `within`, and with `transaction` on locks in Redis and in PostgreSQL.
fn rivals(redis: u16, postgres: u16, size: u32) -> Outcome<[Rival; 4]> {
    let url = format!("postgres://{ROLE}@127.0.0.1:{postgres}/bank");
    let in_redis = LockManager::from_url(&format!("redis://127.0.0.1:{redis}"))?;
    let all = [
        Way::TableOfKeys,
        Way::Within(LockManager::without_storage("within", "prod")?),
        Way::Transaction(in_redis),
        Way::Transaction(LockManager::from_url(&url)?),
    ];
    Ok(all.map(|way| Rival {
        way,
        db: pool(&url, size),
    }))
}

/// Returns whether all ratios pass their gates.
async fn print_speed(redis: &RedisServer, load: Load) -> Outcome<bool> {
    let postgres = server(load.fsync).await;
    let rivals = rivals(redis.port(), postgres.server.port(), load.pool)?;
    let mut runs = [[Duration::ZERO; 4]; RUNS + 1];
    for run in &mut runs {
        let mut order: Vec<_> = run.iter_mut().zip(&rivals).collect();
        for _ in 0..WINDOWS {
            order.shuffle(&mut rand::rng());
            for (time, rival) in &mut order {
                **time += rival.window(load).await;
            }
        }
    }
    // the first run opens the connections
    let [_, runs @ ..] = runs;
    let spread = |value: &dyn Fn([Duration; 4]) -> f64| {
        let mut values = runs.map(value);
        values.sort_by(f64::total_cmp);
        values
    };
    let payments = (WINDOWS * load.keys) as f64 * f64::from(load.turns);
    let [_, _, by_hand, _, _] = spread(&|[by_hand, ..]| payments / by_hand.as_secs_f64());
    let ratios = [
        spread(&|[by_hand, ours, _, _]| by_hand.div_duration_f64(ours)),
        spread(&|[by_hand, _, ours, _]| by_hand.div_duration_f64(ours)),
        spread(&|[by_hand, _, _, ours]| by_hand.div_duration_f64(ours)),
    ];
    let [within, in_redis, in_postgres] =
        ratios.map(|[least, _, median, _, most]| format!("{median:.2} ({least:.2} to {most:.2})"));
    println!(
        "| {} | {by_hand:.0} | {within} | {in_redis} | {in_postgres} |",
        load.name
    );
    let mut medians = ratios
        .iter()
        .map(|[_, _, median, _, _]| *median)
        .zip(load.gates);
    Ok(medians.all(|(median, gate)| median >= gate))
}

/// The fewest requests of a new payment and of a repeated one, among some tries. The others have met a sweep, or opened a connection.
async fn requests(steps: &Steps, pay: impl AsyncFn(&str) -> Outcome<i64>) -> Outcome<[usize; 2]> {
    let mut fewest = [usize::MAX; 2];
    for key in std::iter::repeat_with(new_key).take(5) {
        for fewest in &mut fewest {
            steps.plan(None);
            pay(&key).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
            *fewest = steps.requests().min(*fewest);
        }
    }
    Ok(fewest)
}

async fn print_round_trips(redis: &RedisServer) -> Outcome<()> {
    let (postgres, steps) = (server("fsync=off").await, Steps::default());
    let port = steps.before(postgres.server.port()).await;
    let url = format!("postgres://{ROLE}@127.0.0.1:{port}/bank");
    let tests_postgres::Pool::TokioPostgres(db) = tests_postgres::Kind::TokioPostgres.pool(&url, 1)
    else {
        unreachable!("it has its own kind")
    };
    let (mut with_sqlx, mut with_tokio) = (String::new(), String::from(" |"));
    for rival in rivals(steps.before(redis.port()).await, port, 1)? {
        let counts = requests(&steps, async |key| rival.pay(key, Duration::ZERO).await).await?;
        // nobody waits for the ping with which sqlx takes a connection back
        let [new, repeated] = counts.map(|count| count - 1);
        with_sqlx += &format!(" {new}; {repeated} |");
        let book = async |tx: &deadpool_postgres::Transaction<'_>, key: &str| {
            let row = tx
                .query_one(&tx.prepare_cached(BOOK).await?, &[&key])
                .await?;
            Outcome::<i64>::Ok(row.get(0))
        };
        let pay = async |key: &str| match &rival.way {
            Way::TableOfKeys => unreachable!("it is only written for sqlx"),
            Way::Within(locks) => {
                let mut client = db.get().await?;
                let tx = client.transaction().await?;
                let receipt = match locks.lock(key).once(DAY).claim_within(&*tx).await? {
                    Claimed::Stored(receipt) => receipt,
                    Claimed::New(claim) => {
                        let receipt = book(&tx, key).await?;
                        claim.store(&*tx, &receipt).await.map(|()| receipt)?
                    }
                };
                Ok(tx.commit().await.map(|()| receipt)?)
            }
            Way::Transaction(locks) => {
                let once = locks.lock(key).once(DAY);
                let call = once.transaction_in(&db, async |tx| book(tx, key).await);
                Ok(call.await??.value)
            }
        };
        if let Way::TableOfKeys = rival.way {
            continue;
        }
        let [new, repeated] = requests(&steps, pay).await?;
        with_tokio += &format!(" {new}; {repeated} |");
    }
    println!("| round trips of a payment; of a repeated call |{with_sqlx}");
    println!("| the same with tokio-postgres |{with_tokio}");
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let redis = RedisServer::start();
    println!(
        "| | by hand, payments a second | `within` (range of {RUNS} runs) | `transaction`, locks in Redis | `transaction`, locks in PostgreSQL |"
    );
    println!("| --- | --- | --- | --- | --- |");
    let mut passes = true;
    for load in LOADS {
        passes &= print_speed(&redis, load).await?;
    }
    print_round_trips(&redis).await?;
    match passes || std::env::args().all(|argument| argument != "--gate") {
        true => Ok(()),
        false => Err("a ratio is below its gate".into()),
    }
}
