//! Prints transactions: their table, and what the holder of a key is doing.

use std::io;

use super::Screen;
use super::render::{Cell, Tone, WIDEST, cell, clean, table, toned};
use super::table_lock::TableLock;
use super::transactions::Transaction;
use crate::report::{label, time};

const HEAD: [&str; 7] = [
    "KEY",
    "PID",
    "APPLICATION",
    "USER",
    "CLIENT",
    "OPEN",
    "STATE",
];

/// Stands for a name that can't be read.
const NEW_KEY: &str = "(new key)";

/// One row for each transaction, and what explains its empty cells. With `redraws`, long names are shortened.
pub(super) fn write(
    transactions: &[Transaction],
    redraws: bool,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let rows = Vec::from_iter(transactions.iter().map(|it| row(it, redraws)));
    table(screen.out, screen.colored, &HEAD, &rows)?;
    let mut keys = (transactions.iter()).flat_map(|it| it.held().chain(it.awaited()));
    if keys.any(|key| key.is_none()) {
        writeln!(
            screen.out,
            "The name of a new key isn't visible until its first commit, so it is listed \
             regardless of the pattern, --app and --env."
        )?;
    }
    explain_hidden(transactions, screen.out)
}

/// Says who blocks the table.
pub(super) fn write_table_lock(lock: &TableLock, out: &mut dyn io::Write) -> io::Result<()> {
    lock.lines()
        .iter()
        .try_for_each(|line| writeln!(out, "{}", clean(line)))
}

/// Names the right that the role lacks, if it does.
pub(super) fn explain_hidden(
    transactions: &[Transaction],
    out: &mut dyn io::Write,
) -> io::Result<()> {
    if !transactions.iter().any(Transaction::is_hidden) {
        return Ok(());
    }
    writeln!(
        out,
        "The role in --database can't see the state, client and times of other roles' sessions. \
         Grant it pg_read_all_stats."
    )
}

fn row(transaction: &Transaction, redraws: bool) -> Vec<Cell> {
    let known = |text: Option<&str>| match text {
        Some("") => toned("-", Tone::Faint),
        text => cell(text.unwrap_or("?")),
    };
    let mut held = transaction.held();
    let first = transaction.awaited().or_else(|| held.next());
    let first = first.flatten().map_or(NEW_KEY.to_owned(), label);
    let row = [
        match held.count() {
            0 => cell(first),
            more => cell(format!("{first} (holds {more} more)")),
        },
        known(transaction.pid.map(|pid| pid.to_string()).as_deref()),
        known(transaction.application.as_deref()),
        known(transaction.user.as_deref()),
        known(transaction.client.as_deref()),
        known(transaction.open_for().map(time).as_deref()),
    ];
    let width = if redraws { WIDEST } else { usize::MAX };
    let row = row.map(|cell| cell.within(width));
    row.into_iter().chain([state(transaction)]).collect()
}

fn state(transaction: &Transaction) -> Cell {
    let since = since(transaction);
    if transaction.awaited().is_some() {
        let holder = transaction.waits_for.map(|pid| format!(" behind {pid}"));
        let holder = holder.unwrap_or_default();
        return toned(format!("waiting{holder}{since}"), Tone::Warning);
    }
    match (transaction.pid, &transaction.state) {
        (None, _) => toned("holds it, prepared", Tone::Warning),
        (_, None) => cell("holds it"),
        (_, Some(state)) => cell(format!("holds it, {state}{since}")),
    }
}

fn since(transaction: &Transaction) -> String {
    let since = transaction.in_state_for();
    since.map_or(String::new(), |it| format!(" for {}", time(it)))
}

/// What the holder of a key is doing, and what an operator can do about it.
pub(super) fn advice(holder: &Transaction) -> String {
    let Some(pid) = holder.pid else {
        return "A prepared transaction holds the key. Find it in pg_prepared_xacts, and let its \
                coordinator commit it or roll it back."
            .to_owned();
    };
    let since = since(holder);
    let state = holder.state.as_deref().unwrap_or_default();
    let doing = match holder.waits_on.as_deref().unwrap_or_default() {
        // ending this wait would show a commit that no synchronous replica has
        "IPC:SyncRep" => {
            return format!(
                "The commit of process {pid} has been waiting for a synchronous replica{since}. \
                 Restore the replica, and don't terminate the process."
            );
        }
        event if event.starts_with("Lock:") => format!(
            "has itself been waiting for a lock{since}. To see who holds that lock: SELECT \
             pg_blocking_pids({pid});"
        ),
        _ if state.starts_with("idle") => format!(
            "has been idle in its transaction{since}. Its application is busy outside the \
             database, is stuck, or has forgotten to commit. To limit this, set \
             idle_in_transaction_session_timeout."
        ),
        _ if state == "active" => format!("has been running a statement{since}."),
        _ => "holds the key.".to_owned(),
    };
    let remedy = if holder.is_hidden() {
        "First inspect it with a role that has pg_read_all_stats: if its commit is waiting for a \
         synchronous replica, terminating the process leaves a commit that the replica doesn't \
         have. Otherwise this SQL rolls it back"
    } else {
        "To roll it back now, run this SQL"
    };
    // the virtual id keeps the statement from ending a later transaction of this process
    format!(
        "Process {pid} {doing}\nThe key is free as soon as that transaction ends. {remedy}:\n  \
         SELECT pg_terminate_backend(pid) FROM pg_locks WHERE pid = {pid} AND virtualxid = '{}';",
        holder.id
    )
}
