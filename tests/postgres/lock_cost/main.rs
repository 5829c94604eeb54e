//! What a lock in PostgreSQL costs beside a hand-written table, and with many holders of one key.
//! `lockruntime/benches/README.md` has the command and the method.

#![expect(clippy::print_stdout, reason = "the program prints its tables")]

mod backup;
mod crowds;
// The kit's proxies use tokio's timers, which would add at least a millisecond in each direction.
#[path = "../payment/delay.rs"]
mod delay;
mod loads;
mod table;

use std::fs::read_to_string;

use tests::postgres::{DATABASE, PostgresServer};

/// The processor time of the server's processes so far, in microseconds. Needs Linux.
fn server_time(server: &PostgresServer) -> f64 {
    let first = read_to_string(server.folder().join("data/postmaster.pid")).expect("it runs");
    let first = first.lines().next().unwrap_or_default();
    let children = read_to_string(format!("/proc/{first}/task/{first}/children"));
    let nanos = |process: &str| {
        let times = read_to_string(format!("/proc/{process}/schedstat")).ok()?;
        times.split(' ').next()?.parse::<f64>().ok()
    };
    let children = children.expect("the benchmark needs /proc");
    children.split_whitespace().filter_map(nanos).sum::<f64>() / 1e3
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments = arguments.iter().map(String::as_str);
    let (settings, words): (Vec<_>, Vec<_>) = arguments.partition(|it| it.contains('='));
    let is_wanted = |name: &str| words.is_empty() || words.iter().any(|word| name.contains(word));
    let usual = ["fsync=on", "shared_buffers=128MB"];
    let settings = [&usual[..], &settings].concat();
    let server = PostgresServer::start(&settings);
    server.sql(DATABASE).run(table::CREATE);
    // The loads leave large tables, whose ANALYZE keeps a snapshot, and that slows a busy key down.
    if is_wanted("crowds") {
        crowds::run(&server).await;
    }
    if is_wanted("backup") {
        // It has its own server, because its dead rows would slow the loads down.
        backup::run(&PostgresServer::start(&settings)).await;
    }
    loads::run(&server, is_wanted).await;
}
