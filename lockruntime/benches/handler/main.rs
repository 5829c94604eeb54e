//! Measures what the lock costs a whole request, on two instances of an axum service with
//! PostgreSQL. `benches/README.md` has the command and the method.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the benchmark spawns tasks, reads the clock and prints like an application"
)]

mod clients;
// The kit's proxies use tokio's timers, which would add at least a millisecond in each direction.
#[path = "../../../tests/postgres/payment/delay.rs"]
mod delay;
mod report;
mod service;
mod table;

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

/// Where the locks are kept.
#[derive(Clone, Copy)]
enum Backend {
    Redis,
    Postgres,
}

impl Backend {
    fn title(self) -> &'static str {
        match self {
            Self::Redis => "Locks in Redis",
            Self::Postgres => "Locks in PostgreSQL",
        }
    }

    /// A lock in PostgreSQL waits for a flush of the disk, which `fsync=off` would hide.
    fn fsync(self) -> &'static str {
        match self {
            Self::Redis => "fsync=off",
            Self::Postgres => "fsync=on",
        }
    }

    fn variants(self) -> &'static [Variant] {
        match self {
            Self::Redis => &[
                Variant::Unlocked,
                Variant::Polls1Ms,
                Variant::Polls50Ms,
                Variant::Attribute,
                Variant::OnceByHand,
                Variant::Once,
                Variant::OnceIndirect,
            ],
            Self::Postgres => &[
                Variant::Unlocked,
                Variant::ForUpdate,
                Variant::Table,
                Variant::Attribute,
                Variant::OnceInTable,
                Variant::Once,
            ],
        }
    }
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args()
        .skip(1)
        .filter(|it| it != "--bench")
        .collect();
    match arguments.join(" ").as_str() {
        "" => run(5, Duration::from_millis(1_500)),
        "--quick" => run(1, WARM_UP),
        "--instance" => service::run(),
        other => Err(format!("unknown argument {other}; the only one is --quick").into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(rounds: usize, window: Duration) -> Result<(), Failure> {
    compare_variants(Backend::Redis, rounds, window).await?;
    println!();
    compare_variants(Backend::Postgres, rounds, window).await
}

async fn compare_variants(
    backend: Backend,
    rounds: usize,
    window: Duration,
) -> Result<(), Failure> {
    let redis = RedisServer::with(tests::server::Settings::default().append_only());
    let database = PostgresServer::start(&[backend.fsync()]);
    let mut sql = database.sql(DATABASE);
    sql.run(table::CREATE);
    sql.run(&format!(
        "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
         INSERT INTO accounts SELECT generate_series(0, {ACCOUNTS} - 1), 0;
         GRANT ALL ON accounts, locks TO {ROLE};
         ANALYZE accounts"
    ));
    let mut sum_balances = || -> i64 { sql.value("SELECT sum(balance) FROM accounts") };
    let mut clients = Clients::default();

    report::print_header(backend.title());
    for load in LOADS {
        let redis_address = find_address(redis.port(), load)?;
        let database_url = postgres::driver_url(&find_address(database.port(), load)?, DATABASE);
        let lock_url = match backend {
            Backend::Redis => redis.url_at(&redis_address),
            Backend::Postgres => database_url.clone(),
        };
        let (_first, first_address) = start_instance(&lock_url, &redis_address, &database_url)?;
        let (_second, second_address) = start_instance(&lock_url, &redis_address, &database_url)?;
        let instances = [first_address, second_address];

        let mut measure = async |row: &mut Row, length: Duration| -> Result<(), Failure> {
            let variant = row.variant;
            let before = sum_balances();
            let window = clients.send(instances, variant, load, length).await?;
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

        for &variant in backend.variants() {
            measure(&mut Row::new(variant), WARM_UP).await?;
        }
        let mut rows: Vec<_> = backend.variants().iter().copied().map(Row::new).collect();
        for _ in 0..rounds {
            let mut order: Vec<_> = rows.iter_mut().collect();
            order.shuffle(&mut rand::rng());
            for row in order {
                measure(row, window).await?;
            }
        }
        report::print_rows(load, &rows);
    }
    Ok(())
}

/// Returns the address at which the instances reach a server under this load.
fn find_address(server_port: u16, load: Load) -> Result<String, Failure> {
    let port = if load.is_distant {
        delay::before(server_port)?
    } else {
        server_port
    };
    Ok(format!("127.0.0.1:{port}"))
}

fn start_instance(
    lock_url: &str,
    redis_address: &str,
    database_url: &str,
) -> Result<(Child, SocketAddr), Failure> {
    let mut command = Command::new(std::env::current_exe()?);
    command
        .arg("--instance")
        .env("LOCK_URL", tests::server::named(lock_url))
        .env("REDIS_URL", format!("redis://{redis_address}"))
        .env("DATABASE_URL", database_url)
        .stdout(Stdio::piped());
    let mut child = Child::start(command)?;
    let stdout = child.pipes().stdout.take().expect("stdout is piped");
    let address = BufReader::new(stdout).lines().next();
    Ok((child, address.ok_or("an instance didn't start")??.parse()?))
}
