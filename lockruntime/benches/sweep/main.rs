//! Runs every kind of call against every fault at every moment, beside a hand-written lock (the
//! control). `run` in this folder starts it, and `benches/README.md` explains the output.
//!
//! It is also built against the last release, so it may only use that release's public API.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the benchmark spawns tasks, reads the clock and prints like an application"
)]

mod call;
mod cell;
mod compare;
mod control;
mod grid;
mod instance;
mod library;
mod options;
mod outcome;
mod row;
mod server;
mod trial;

use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use call::Error;
use cell::Cell;
use instance::{Instance, Lock};
use options::Options;
use row::Row;
use server::{Backend, Server};

/// The first cells start this far apart, so that they don't all connect at the same moment.
const STAGGER: Duration = Duration::from_millis(150);

fn main() -> ExitCode {
    // `cargo bench` adds the flag `--bench`.
    let arguments = std::env::args().skip(1).filter(|word| word != "--bench");
    let result = match &arguments.collect::<Vec<_>>()[..] {
        [verb, new, old] if verb == "compare" => compare::print_worse_cells(new, old),
        words => Options::parse(words).and_then(|options| sweep(&options)),
    };
    if let Err(error) = result {
        eprintln!("sweep: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn sweep(options: &Options) -> Result<(), Error> {
    let mut parts = Vec::new();
    for backend in [Backend::Redis, Backend::Postgres] {
        let mut cells = grid::list_cells(backend, options.seed);
        cells.retain(|cell| options.selects(cell));
        if !cells.is_empty() {
            parts.push((Server::start(backend), cells));
        }
    }
    if parts.is_empty() {
        return Err("no cell has all these words in its name".into());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let sweeps = parts
        .iter()
        .map(|(server, cells)| run_cells(server, cells, options.at_once));
    let rows: Vec<_> = runtime
        .block_on(join_all(sweeps))
        .into_iter()
        .flatten()
        .collect();
    runtime.shutdown_background();
    row::print_summary(&rows);
    Ok(())
}

async fn run_cells(server: &Server, cells: &[Cell], at_once: usize) -> Vec<Row> {
    server.create_tables().await;
    let library = Instance::start(Lock::Library, server.address()).await;
    let control = Instance::start(Lock::Control, server.address()).await;
    let run_cell = async |(number, cell): (u32, &Cell)| {
        if (number as usize) < at_once {
            tokio::time::sleep(STAGGER * number).await;
        }
        let run_both = async || {
            tokio::join!(
                trial::run(*cell, Lock::Library, server.address(), &library),
                trial::run(*cell, Lock::Control, server.address(), &control),
            )
        };
        let first = run_both().await;
        // A busy machine can spoil one run, so a cell only counts as harmed if two runs are.
        let second = if first.0.is_unharmed() && first.1.is_unharmed() {
            first.clone()
        } else {
            run_both().await
        };
        let row = Row::judge(cell, [first.0, second.0], [first.1, second.1]);
        println!("{row}");
        row
    };
    let rows = stream::iter((0..).zip(cells)).map(run_cell);
    rows.buffer_unordered(at_once).collect().await
}
