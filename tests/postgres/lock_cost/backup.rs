//! One busy key, while a session keeps an old snapshot, as `pg_dump` does.

use futures_util::future::join_all;
use lockruntime::LockManager;
use tests::postgres::{DATABASE, PostgresServer, url};

use crate::server_time;

const CALLS: u32 = 1_000;
const CALLERS: u32 = 4;

/// Makes `CALLS` calls, and returns the server's time for each in milliseconds.
async fn time_calls(server: &PostgresServer, managers: &[LockManager], key: &str) -> f64 {
    let before = server_time(server);
    let callers = (0..CALLERS).zip(managers.iter().cycle());
    join_all(callers.map(async |(_, locks)| {
        for _ in 0..CALLS / CALLERS {
            locks
                .lock(lockruntime::raw(key))
                .run(async || {})
                .await
                .expect("no failure");
        }
    }))
    .await;
    (server_time(server) - before) / f64::from(CALLS) / 1e3
}

pub(crate) async fn run(server: &PostgresServer) {
    let url = url(&server.address(), DATABASE);
    let managers = [(); 2].map(|()| LockManager::from_url(&url).expect("a valid URL"));
    println!(
        "\n| the snapshot is in | server time a call, calls 1 to 1,000 | calls 7,001 to 8,000 |"
    );
    println!("|---|---|---|");
    for (name, database) in [
        ("another database", "postgres"),
        ("the locks' database", DATABASE),
    ] {
        let mut backup = server.sql(database);
        backup.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
        let first = time_calls(server, &managers, database).await;
        let mut last = first;
        for _ in 1..8 {
            last = time_calls(server, &managers, database).await;
        }
        backup.run("COMMIT");
        println!("| {name} | {first:.2} ms | {last:.2} ms |");
    }
}
