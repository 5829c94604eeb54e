//! What a payment costs in figures that don't depend on the machine's speed.

use std::process::Command;
use std::time::Duration;

use sqlx::PgConnection;
use tests::RedisServer;
use tests_postgres::{Steps, connect, execute};

use super::rival::{Client, NAMES, Rival, new_key, server};
use crate::{Misses, Outcome};

/// The first argument of the process whose instructions are counted.
pub(crate) const CHILD: &str = "pay-as-child";

/// For each client and rival: the round trips of a payment and of a repeated call, and then their statements. Any other count fails.
const REQUESTS: [(Client, [[u32; 4]; 4]); 2] = [
    (
        Client::Sqlx,
        [[6, 4, 5, 4], [6, 4, 5, 3], [9, 6, 10, 4], [9, 5, 12, 6]],
    ),
    (
        Client::Deadpool,
        [[5, 4, 5, 4], [5, 3, 5, 3], [7, 6, 9, 4], [7, 5, 11, 6]],
    ),
];
/// The gates for a payment with `within`, a tenth above the figures in `results.md`.
const MOST_BYTES_OF_LOG: f64 = 875.0;
const MOST_INSTRUCTIONS: f64 = 106_500.0;

/// Round trips are counted by proxies in front of both servers, and statements by `pg_stat_statements`.
pub(crate) async fn print_requests(redis: &RedisServer) -> Outcome<Misses> {
    let postgres = server(&["fsync=off", "shared_preload_libraries=pg_stat_statements"]).await;
    let url = postgres.url("postgres", "bank");
    execute(&url, "CREATE EXTENSION pg_stat_statements").await;
    let (steps, mut admin) = (Steps::default(), connect(&url).await);
    let redis = steps.before(redis.port()).await;
    let rivals = Rival::all(redis, steps.before(postgres.server.port()).await, 1)?;
    println!("\n| a payment; a repeated call | {} |", NAMES.join(" | "));
    println!("| --- | --- | --- | --- | --- |");
    let mut misses = Misses::new();
    for (client, expected) in REQUESTS {
        let (mut round_trips, mut statements) = (String::new(), String::new());
        for ((rival, name), expected) in rivals.iter().zip(NAMES).zip(expected) {
            let counts = requests(rival, client, &steps, &mut admin).await?;
            round_trips += &format!(" {}; {} |", counts[0], counts[1]);
            statements += &format!(" {}; {} |", counts[2], counts[3]);
            if counts != expected {
                misses.push(format!(
                    "round trips and statements of {name} with {client:?} are {counts:?}, not {expected:?}"
                ));
            }
        }
        println!("| round trips with {client:?} |{round_trips}");
        println!("| statements with {client:?} |{statements}");
    }
    Ok(misses)
}

/// The medians of some tries, in the order of [`REQUESTS`]. That leaves out the calls that open a connection, or meet a sweep.
async fn requests(
    rival: &Rival,
    client: Client,
    steps: &Steps,
    admin: &mut PgConnection,
) -> Outcome<[u32; 4]> {
    const TRIES: usize = 7;
    let mut counts = [[0; TRIES]; 4];
    let [
        new_trips,
        repeated_trips,
        new_statements,
        repeated_statements,
    ] = &mut counts;
    let new = new_trips.iter_mut().zip(new_statements);
    for (new, repeated) in new.zip(repeated_trips.iter_mut().zip(repeated_statements)) {
        let key = new_key();
        for (round_trips, statements) in [new, repeated] {
            let before = all_statements(admin).await?;
            steps.plan(None);
            rival.pay(client, &key, Duration::ZERO).await?;
            // a rollback or a ping may follow the call
            tokio::time::sleep(Duration::from_millis(50)).await;
            // nobody waits for the ping with which sqlx takes a connection back
            *round_trips =
                u32::try_from(steps.requests())? - u32::from(matches!(client, Client::Sqlx));
            *statements = all_statements(admin).await? - before;
        }
    }
    Ok(counts.map(|mut tries| {
        tries.sort_unstable();
        tries[TRIES / 2]
    }))
}

async fn all_statements(admin: &mut PgConnection) -> Outcome<u32> {
    // If the planner evaluates `lockruntime.gate`, PostgreSQL 15 counts that function's body as a statement of the client.
    let sum = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements \
               WHERE userid <> current_user::regrole AND query NOT LIKE '%substr(id, %'";
    let sum: i64 = sqlx::query_scalar(sum).fetch_one(admin).await?;
    Ok(u32::try_from(sum)?)
}

/// The bytes of write-ahead log, without images of whole pages, whose number depends on the time since a checkpoint.
pub(crate) async fn print_log() -> Outcome<Misses> {
    const PAYMENTS: u32 = 1_000;
    let postgres = server(&["fsync=off", "full_page_writes=off", "autovacuum=off"]).await;
    let mut admin = connect(&postgres.url("postgres", "bank")).await;
    let mut bytes = async |rival: &Rival| {
        let position =
            || sqlx::query_scalar("SELECT (pg_current_wal_insert_lsn() - '0/0')::float8");
        let before: f64 = position().fetch_one(&mut admin).await?;
        pay_many(rival, PAYMENTS).await?;
        let after: f64 = position().fetch_one(&mut admin).await?;
        Outcome::Ok((after - before) / f64::from(PAYMENTS))
    };
    let [by_hand, within] = Rival::without_storage(postgres.server.port(), 1)?;
    let counts = [bytes(&by_hand).await?, bytes(&within).await?];
    Ok(judge(
        "the server's bytes of log",
        counts,
        MOST_BYTES_OF_LOG,
    ))
}

/// Counts with callgrind. Each count is the difference of two runs, so that what happens once doesn't matter.
pub(crate) async fn print_instructions() -> Misses {
    const FEW: u32 = 100;
    const MANY: u32 = 600;
    let postgres = server(&["fsync=off"]).await;
    let port = postgres.server.port().to_string();
    let total = |name: &str, payments: u32| -> Option<f64> {
        let mut callgrind = Command::new("valgrind");
        callgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
        callgrind.arg(std::env::current_exe().ok()?);
        callgrind.args([CHILD, name, &payments.to_string(), &port]);
        let ended = callgrind.output().ok().filter(|it| it.status.success())?;
        let printed = String::from_utf8_lossy(&ended.stderr);
        let line = printed.lines().find(|line| line.contains("Collected"))?;
        line.rsplit(' ').next()?.parse().ok()
    };
    let each = |name| Some((total(name, MANY)? - total(name, FEW)?) / f64::from(MANY - FEW));
    let [by_hand, within, ..] = NAMES;
    match (each(by_hand), each(within)) {
        (Some(by_hand), Some(within)) => judge(
            "the client's instructions",
            [by_hand, within],
            MOST_INSTRUCTIONS,
        ),
        _ => vec!["the client's instructions weren't counted; that needs valgrind".to_owned()],
    }
}

/// Runs under callgrind, with one thread, because the threads of a larger runtime also spend instructions on looking for work.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn pay_as_child(arguments: &[String]) -> Outcome<()> {
    let [name, payments, port] = arguments else {
        return Err(
            "the arguments are a rival, a number of payments, and the server's port".into(),
        );
    };
    let mut rivals = Rival::without_storage(port.parse()?, 1)?
        .into_iter()
        .zip(NAMES);
    let (rival, _) = rivals.find(|(_, it)| it == name).ok_or("no such rival")?;
    pay_many(&rival, payments.parse()?).await
}

async fn pay_many(rival: &Rival, payments: u32) -> Outcome<()> {
    for _ in 0..payments {
        rival.pay(Client::Sqlx, &new_key(), Duration::ZERO).await?;
    }
    Ok(())
}

fn judge(what: &str, [by_hand, within]: [f64; 2], gate: f64) -> Misses {
    println!("\n{what} for a payment: by hand {by_hand:.0}, `within` {within:.0} (gate {gate:.0})");
    Misses::from_iter(
        (within > gate).then(|| format!("{what} are {within:.0}, more than {gate:.0}")),
    )
}
