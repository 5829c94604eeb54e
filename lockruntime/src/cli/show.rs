//! `show`: prints one lock, its queue, and why the first waiter isn't running.

use super::database::Connection;
use super::locks::hint;
use super::render::{self, Tone, caller, cell, clean, function, painted, process, table, toned};
use super::table_lock::TableLock;
use super::transactions::{self, Transaction};
use super::{NO_REPLY, NOT_HELD, Outcome, SUCCESS, Screen, Stop, advice, transaction_table};
use crate::backend::{Held, RECORD_VERSION, RenewalState, WaitingTicket};
use crate::error::{BackendErrorKind, LockError};
use crate::manager::LockManager;
use crate::report::{self, time};
use crate::schema::row::RowId;
use crate::stored::{self, StoredResult};

/// `lockctl show`.
pub(super) async fn show(
    locks: &LockManager,
    key: &str,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let snapshot = match locks.snapshot(key).await {
        Ok(snapshot) => snapshot,
        Err(LockError::Backend { source, .. }) if source.kind() == BackendErrorKind::Foreign => {
            if screen.json {
                let value = serde_json::json!({ "key": key, "state": "broken", "what": source.to_string() });
                writeln!(screen.out, "{}", render::json(&value))?;
            } else {
                writeln!(
                    screen.out,
                    "{}  broken: {}",
                    clean(key),
                    clean(&source.to_string())
                )?;
            }
            return Ok(SUCCESS);
        }
        Err(error) => return Err(error.into()),
    };
    let InDatabase {
        committed,
        transactions,
        gap,
        table_lock,
    } = match database {
        Some(url) => in_database(locks, key, url).await?,
        None => InDatabase::default(),
    };
    let is_unreadable = table_lock.as_ref().is_some_and(|lock| lock.blocks_reads);
    let is_used = snapshot.held.is_some() || !snapshot.waiting.is_empty();
    let code = match (
        is_used || !transactions.is_empty() || table_lock.is_some(),
        &gap,
    ) {
        // a script must not conclude that the key has no result
        _ if is_unreadable => NO_REPLY,
        (true, _) => SUCCESS,
        (false, Some(_)) => NO_REPLY,
        (false, None) => NOT_HELD,
    };
    if let Some(gap) = &gap {
        writeln!(
            screen.complaints,
            "lockctl: failed to list transactions: {}",
            clean(gap)
        )?;
    }
    let is_claim = (committed.as_ref()).is_some_and(|it| stored::is_claim(&it.text));
    let result = (locks.listed_result(key, false).await?).max(committed.map(|it| it.keep));
    let mark = locks.listed_mark(key).await?;
    if code == NOT_HELD && result.or(mark).is_none() {
        advice::about_pasted(key, "show", "", screen)?;
    }
    let forget = screen
        .advice
        .command("forget", key, &advice::database(database));
    if screen.json {
        let mut value = report::snapshot(key, &snapshot);
        if let Some(state) = value.get_mut("state").filter(|_| !locks.has_storage()) {
            *state = "unknown".into();
        }
        for (name, left) in [("resultKeptMs", result), ("interruptedMarkMs", mark)] {
            if let (Some(left), Some(fields)) = (left, value.as_object_mut()) {
                fields.insert(name.to_owned(), report::millis(left).into());
            }
        }
        if let Some(fields) = value.as_object_mut().filter(|_| database.is_some()) {
            let all = gap
                .is_none()
                .then(|| Vec::from_iter(transactions.iter().map(Transaction::json)));
            fields.insert("transactions".to_owned(), all.into());
            fields.insert(
                "claimed".to_owned(),
                (!is_unreadable).then_some(is_claim).into(),
            );
            fields.extend(table_lock.map(|lock| ("tableLock".to_owned(), lock.json())));
        }
        transaction_table::explain_hidden(&transactions, screen.complaints)?;
        writeln!(screen.out, "{}", render::json(&value))?;
        return Ok(code);
    }
    let holder = transactions.iter().find(|it| it.awaited().is_none());
    let (state, tone) = match (&snapshot.held, code) {
        (Some(_), _) => ("held", Tone::Warning),
        (None, _) if holder.is_some() => ("held by a transaction", Tone::Warning),
        (None, _) if table_lock.is_some() => ("blocked by a table lock", Tone::Bad),
        (None, NO_REPLY) => ("possibly held by a transaction", Tone::Faint),
        (None, NOT_HELD) => ("free, with no waiters", Tone::Good),
        (None, _) => ("free, but has waiters", Tone::Warning),
    };
    writeln!(
        screen.out,
        "{}  {}",
        clean(key),
        painted(state, tone, screen.colored)
    )?;
    if let Some(left) = result.filter(|_| is_claim) {
        writeln!(
            screen.out,
            "\nThe key was claimed but has no result: the function started, and its outcome is \
             unknown. Calls with `once` are refused for another {}.\nCheck the rows that it \
             writes. Then, to let it run again: {forget}",
            time(left),
        )?;
    } else if let Some(left) = result {
        writeln!(
            screen.out,
            "\nThe function has succeeded. Calls with `once` get the stored result for another \
             {}.\nIf its work is safe to repeat, let it run again: {forget}",
            time(left),
        )?;
    } else if let Some(left) = mark {
        writeln!(
            screen.out,
            "\nAn earlier attempt was interrupted, and may have done its work. For another {}, \
             calls with `once` are notified of this or refused, depending on \
             `on_interrupted`.\nCheck what that attempt did. Then, to clear its mark: {forget}",
            time(left),
        )?;
    } else if is_unreadable {
        writeln!(
            screen.out,
            "\nThe stored result can't be read while the table is blocked."
        )?;
    } else if !locks.has_storage() {
        // with wrong names, a held key looks free
        let (app, environment) = locks.system();
        let system = clean(&format!("app {app} and env {environment}"));
        writeln!(screen.out, "\nThe key has no stored result under {system}.")?;
    } else if code == NOT_HELD {
        hint(locks, key, "show", screen).await?;
    }
    let holders = snapshot.held.iter().chain(&snapshot.other_holders);
    for (index, held) in holders.clone().enumerate() {
        if index > 0 {
            writeln!(screen.out)?;
        }
        write_held(held, screen)?;
    }
    write_queue(&snapshot.waiting, screen)?;
    let why = report::why(&snapshot);
    if !why.is_empty() {
        writeln!(screen.out, "\n{why}")?;
    }
    for held in holders.filter(|held| !matches!(held.renewal_state(), RenewalState::Renewed)) {
        writeln!(
            screen.out,
            "To release it now: {}",
            screen
                .advice
                .command("release", key, &format!(" --owner {}", held.owner))
        )?;
    }
    if !transactions.is_empty() {
        writeln!(screen.out)?;
        transaction_table::write(&transactions, false, screen)?;
    }
    if let Some(holder) = holder {
        writeln!(screen.out, "\n{}", transaction_table::advice(holder))?;
    }
    if let Some(lock) = &table_lock {
        writeln!(screen.out)?;
        transaction_table::write_table_lock(lock, screen.out)?;
    }
    Ok(code)
}

/// What `--database` knows about a key.
#[derive(Default)]
struct InDatabase {
    /// Its result or claim.
    committed: Option<StoredResult>,
    transactions: Vec<Transaction>,
    /// Why the transactions can't be seen.
    gap: Option<String>,
    table_lock: Option<TableLock>,
}

async fn in_database(locks: &LockManager, key: &str, url: &str) -> Result<InDatabase, Stop> {
    let connection = Connection::to(url)?;
    let gate = RowId::of(&locks.listed_record(key)?).gate();
    let mut found = InDatabase::default();
    // in this order, a transaction that commits meanwhile is seen as the holder, or by its result
    let read_locks = async {
        found.transactions = transactions::of_key(&connection, key, gate).await?;
        connection.table_lock().await
    };
    match read_locks.await {
        Ok(table_lock) => found.table_lock = table_lock,
        Err(gap) => found.gap = Some(gap),
    }
    if !found
        .table_lock
        .as_ref()
        .is_some_and(|lock| lock.blocks_reads)
    {
        found.committed = connection.result(locks, key, false).await?;
    }
    connection.close().await;
    Ok(found)
}

fn write_held(held: &Held, screen: &mut Screen<'_>) -> std::io::Result<()> {
    let mut rows = Vec::new();
    let mut add = |name: &str, value| rows.push(vec![cell("  "), toned(name, Tone::Faint), value]);
    if let Some(holder) = &held.holder {
        add("host", cell(&*holder.host_name));
        add(
            "process",
            cell(format!("{}, task {}", process(holder), holder.thread_id)),
        );
        add("function", cell(function(holder)));
        // when the call began, in UTC
        let created = humantime::format_rfc3339_millis(holder.created);
        add("called", cell(format!("{created} (by the holder's clock)")));
    }
    add(
        "since",
        cell(format!("{} ({} ago)", held.since(), time(held.age))),
    );
    let lease = held.lease.map_or_else(|| "unknown length".to_owned(), time);
    add("lease", cell(format!("{lease}, {} left", time(held.left))));
    add(
        "holder",
        match held.renewal_state() {
            RenewalState::Renewed => {
                let renewed = held.lease.unwrap_or_default().saturating_sub(held.left);
                // after a handoff, the lease is short until the first renewal
                let renewed = renewed.min(held.age);
                let text = format!("last renewed {} ago; renewals are on time", time(renewed));
                toned(&text, Tone::Good)
            }
            RenewalState::Overdue { unrenewed } => toned(
                format!(
                    "no renewal for {}: it is dead, paused or disconnected, or doesn't renew its \
                     lease (watchdog = false, min_hold); the lock expires in {}",
                    time(unrenewed),
                    time(held.left)
                ),
                Tone::Bad,
            ),
            RenewalState::Unknown => cell("unknown: its record has no lease"),
        },
    );
    if !held.sharing.is_alone() {
        add(
            "shared",
            cell(format!("with other holders ({})", held.sharing)),
        );
    }
    add("fencing", cell(held.token.to_string()));
    add("owner", cell(held.owner.to_string()));
    if held.version > RECORD_VERSION {
        add(
            "record",
            toned(
                "written by a newer version: some information may be missing, but release still \
                 works",
                Tone::Warning,
            ),
        );
    }
    table(screen.out, screen.colored, &[], &rows)
}

fn write_queue(waiting: &[WaitingTicket], screen: &mut Screen<'_>) -> std::io::Result<()> {
    if waiting.is_empty() {
        return Ok(());
    }
    writeln!(screen.out)?;
    let mut rows = Vec::new();
    for (rank, ticket) in waiting.iter().enumerate() {
        let alive = match ticket.alive_for {
            Some(_) => toned("yes", Tone::Good),
            None => toned("no", Tone::Bad),
        };
        let mut row = vec![cell(rank.to_string()), cell(time(ticket.waited)), alive];
        match &report::waiter(ticket) {
            Some(holder) => row.extend(caller(holder)),
            None => row.extend([cell(&ticket.name), cell("?"), cell("?")]),
        }
        rows.push(row);
    }
    let head = ["RANK", "WAITED", "ALIVE", "HOST", "PROCESS", "FUNCTION"];
    table(screen.out, screen.colored, &head, &rows)
}
