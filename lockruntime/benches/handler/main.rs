//! Measures what the lock costs a whole request, on two instances of an axum service with
//! PostgreSQL. `benches/README.md` has the command and the method.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the benchmark spawns tasks, reads the clock and prints like an application"
)]

mod clients;
mod report;
mod service;

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use rand::seq::SliceRandom;
use tests::postgres::{self, DATABASE, PostgresServer, ROLE};
use tests::{Child, RedisServer};

use clients::{Clients, LOADS, Load};
use report::Row;
use service::{ACCOUNTS, Variant};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const WARM_UP: Duration = Duration::from_millis(200);

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args()
        .skip(1)
        .filter(|it| it != "--bench")
        .collect();
    match arguments.join(" ").as_str() {
        "" => run(5, Duration::from_secs(2)),
        "--quick" => run(1, WARM_UP),
        "--instance" => service::run(),
        other => Err(format!("unknown argument {other}; the only one is --quick").into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(rounds: usize, window: Duration) -> Result<(), Failure> {
    let redis = RedisServer::start();
    let database = PostgresServer::start(&[]);
    let mut sql = database.sql(DATABASE);
    sql.run(&format!(
        "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
         INSERT INTO accounts SELECT generate_series(0, {ACCOUNTS} - 1), 0;
         GRANT SELECT, UPDATE ON accounts TO {ROLE};
         ANALYZE accounts"
    ));
    let mut sum_balances = || -> i64 { sql.value("SELECT sum(balance) FROM accounts") };
    let (_first, first_address) = start_instance(&redis, &database)?;
    let (_second, second_address) = start_instance(&redis, &database)?;
    let mut clients = Clients::new([first_address, second_address]);

    let mut measure = async |row: &mut Row, load: Load, length: Duration| -> Result<(), Failure> {
        let variant = row.variant;
        let before = sum_balances();
        let window = clients.send(variant, load, length).await?;
        let is_replayed = load.is_hot && variant.stores_results();
        let expected = if is_replayed {
            1
        } else {
            i64::try_from(window.times.len())?
        };
        let updates = sum_balances() - before;
        if updates != expected && variant != Variant::Unlocked {
            let error =
                format!("{variant:?} made {updates} updates instead of {expected} ({load})");
            return Err(error.into());
        }
        row.add(window, expected - updates);
        Ok(())
    };

    report::print_header();
    for load in LOADS {
        for variant in Variant::ALL {
            measure(&mut Row::new(variant), load, WARM_UP).await?;
        }
        let mut rows = Variant::ALL.map(Row::new);
        for _ in 0..rounds {
            let mut order = rows.each_mut();
            order.shuffle(&mut rand::rng());
            for row in order {
                measure(row, load, window).await?;
            }
        }
        report::print_rows(load, &rows);
    }
    Ok(())
}

fn start_instance(
    redis: &RedisServer,
    database: &PostgresServer,
) -> Result<(Child, SocketAddr), Failure> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("--instance")
        .env("LOCK_URL", redis.url())
        .env("REDIS_URL", format!("redis://{}", redis.address()))
        .env("DATABASE_URL", postgres::url(&database.address(), DATABASE))
        .stdout(Stdio::piped());
    let mut child = Child::start(command)?;
    let stdout = child.pipes().stdout.take().expect("stdout is piped");
    let address = BufReader::new(stdout).lines().next();
    Ok((child, address.ok_or("an instance didn't start")??.parse()?))
}
