//! Prints the state of one key, as text or as JSON.

use std::io;
use std::time::Duration;

use super::fetch::KeyState;
use crate::backend::{Held, RECORD_VERSION, RenewalState, WaitingTicket};
use crate::cli::interrupted::{STEPS, describe_expiry};
use crate::cli::render::{
    self, Tone, caller, cell, clean, function, painted, process, table, toned,
};
use crate::cli::transactions::Transaction;
use crate::cli::{NO_REPLY, NOT_HELD, Screen, advice, transaction_table};
use crate::key::is_layer_key;
use crate::manager::LockManager;
use crate::report::{self, ResultReport, label, time};

/// Reports a key whose value isn't a lock.
pub(super) fn write_broken(key: &str, what: &str, screen: &mut Screen<'_>) -> io::Result<()> {
    if screen.json {
        writeln!(screen.out, "{}", render::json(&report::broken(key, what)))
    } else {
        writeln!(screen.out, "{}  broken: {}", label(key), clean(what))
    }
}

pub(super) fn write_json(
    locks: &LockManager,
    key: &str,
    state: &KeyState,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let transactions = &state.database.transactions;
    let mut value = report::snapshot(key, &state.snapshot);
    if let Some(field) = value.get_mut("state").filter(|_| !locks.has_storage()) {
        *field = "unknown".into();
    }
    for (name, left) in [
        ("resultKeptMs", state.result),
        (
            "interruptedMarkMs",
            state.mark.as_ref().map(|it| it.remaining),
        ),
    ] {
        if let (Some(left), Some(fields)) = (left, value.as_object_mut()) {
            fields.insert(name.to_owned(), report::millis(left).into());
        }
    }
    if let (Some(mark), Some(fields)) = (&state.mark, value.as_object_mut()) {
        fields.insert("expiresAt".to_owned(), report::expiry(mark.ends).into());
        fields.insert("startedAt".to_owned(), report::start(mark.started).into());
    }
    if let Some(fields) = value.as_object_mut() {
        let left = state.result.or(state.mark.as_ref().map(|it| it.remaining));
        fields.insert("values".to_owned(), crate::key::decode(key).into());
        fields.insert(
            "neverExpires".to_owned(),
            left.map(report::is_forever).into(),
        );
    }
    if let (Some(status), Some(fields)) = (&state.job, value.as_object_mut()) {
        fields.insert("job".to_owned(), report::jobs::job(key, status));
    }
    if let Some(fields) = value.as_object_mut().filter(|_| database.is_some()) {
        let all = state
            .database
            .gap
            .is_none()
            .then(|| Vec::from_iter(transactions.iter().map(Transaction::json)));
        fields.insert("transactions".to_owned(), all.into());
        fields.insert(
            "claimed".to_owned(),
            (!state.database.is_unreadable())
                .then_some(state.database.has_claim())
                .into(),
        );
        fields.extend(
            state
                .database
                .table_lock
                .as_ref()
                .map(|lock| ("tableLock".to_owned(), lock.json())),
        );
    }
    transaction_table::explain_hidden(transactions, screen.complaints)?;
    let result = state.details.as_ref().map(ResultReport::to_json);
    let result = result.as_deref().unwrap_or("null");
    writeln!(
        screen.out,
        "{}",
        report::with_raw_field(&value, "result", result)
    )?;
    Ok(())
}

/// Writes whether the key is held, and its result, claim or mark.
pub(super) fn write_summary(
    locks: &LockManager,
    key: &str,
    state: &KeyState,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let (status, tone) = match (&state.snapshot.held, state.exit_code()) {
        (Some(_), _) => ("held", Tone::Warning),
        (None, _) if state.database.holder().is_some() => ("held by a transaction", Tone::Warning),
        (None, _) if state.database.table_lock.is_some() => ("blocked by a table lock", Tone::Bad),
        (None, NO_REPLY) => ("possibly held by a transaction", Tone::Faint),
        (None, NOT_HELD) => ("free, with no waiters", Tone::Good),
        (None, _) => ("free, but has waiters", Tone::Warning),
    };
    writeln!(
        screen.out,
        "{}  {}",
        label(key),
        painted(status, tone, screen.colored)
    )?;
    if let Some(left) = state.result.filter(|_| state.database.has_claim()) {
        let forget = screen
            .advice
            .command("forget", key, &advice::database(database));
        writeln!(
            screen.out,
            "\nThe key was claimed but has no result: the function started, and its outcome is \
             unknown. Calls with `once` are refused {}.\nCheck the rows that it \
             writes. Then, to let it run again: {forget}",
            describe_ttl(left),
        )?;
    } else if let Some(left) = state.result {
        let left = describe_ttl(left);
        if state.details.as_ref().is_some_and(|it| !it.has_value()) {
            writeln!(
                screen.out,
                "\nThe function has succeeded, but no value is stored. Calls with `once` don't \
                 run, and get `NoResult` {left}."
            )?;
        } else if state
            .details
            .as_ref()
            .is_some_and(ResultReport::has_unknown_request)
        {
            writeln!(
                screen.out,
                "\nThe work is recorded as done. It blocks calls with `once` {left}.\nNote: {}.",
                report::UNKNOWN_REQUEST
            )?;
        } else {
            writeln!(
                screen.out,
                "\nThe function has succeeded. Calls with `once` get the stored result \
                 {left}, or `NoResult` if their type can't read it."
            )?;
        }
        if let Some(details) = &state.details {
            write_result(key, details, database, screen)?;
        }
        if state.database.committed.is_none() && !is_layer_key(key) {
            let replace = screen
                .advice
                .command("resolve", key, " --done JSON --replace");
            writeln!(
                screen.out,
                "If its type doesn't read back all that it writes, correct the type first.\nTo \
                 correct the stored value, unless it has `transaction`: {replace}"
            )?;
        }
    } else if let Some(mark) = &state.mark {
        let started = report::start(mark.started);
        writeln!(
            screen.out,
            "\nAn earlier attempt was interrupted, and may have done its work. Until its mark \
             expires, calls with `once` are notified of this or refused, depending on \
             `on_interrupted`.\n  values   {}\n  started  {}\n  expires  {}\n{STEPS} An answer \
             from before this output may be about an older attempt.\nIf it did its work: {}\nIf it \
             didn't and never will: {}",
            report::values(key),
            started.as_deref().unwrap_or("unknown"),
            describe_expiry(mark),
            screen.advice.done(mark),
            screen.advice.not_done(mark),
        )?;
    } else if state.database.is_unreadable() {
        writeln!(
            screen.out,
            "\nThe stored result can't be read while the table is blocked."
        )?;
    } else if !locks.has_storage() {
        // with wrong names, a held key looks free
        let (app, environment) = locks.system();
        let system = clean(&format!("app {app} and env {environment}"));
        writeln!(screen.out, "\nThe key has no stored result under {system}.")?;
    }
    Ok(())
}

fn write_result(
    key: &str,
    result: &ResultReport,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let function = result.function().map(|name| clean(&name));
    writeln!(
        screen.out,
        "  function  {}",
        function.as_deref().unwrap_or("unknown")
    )?;
    if let Some(started) = result.started() {
        writeln!(screen.out, "  started   {started}")?;
    }
    writeln!(screen.out, "  expires   {}", result.describe_expiry())?;
    if let Some(value) = result.shown_value() {
        writeln!(screen.out, "  value     {value}")?;
    } else if result.has_value() {
        let options = format!(" --value{}", advice::database(database));
        let show = screen.advice.command("show", key, &options);
        writeln!(screen.out, "To see its value: {show}")?;
    }
    Ok(())
}

fn describe_ttl(left: Duration) -> String {
    if report::is_forever(left) {
        "for good (it never expires)".to_owned()
    } else {
        format!("for another {}", time(left))
    }
}

/// Writes the holders, the waiters and the transactions, with advice.
pub(super) fn write_details(
    key: &str,
    state: &KeyState,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let transactions = &state.database.transactions;
    let holders = state
        .snapshot
        .held
        .iter()
        .chain(&state.snapshot.other_holders);
    for (index, held) in holders.clone().enumerate() {
        if index > 0 {
            writeln!(screen.out)?;
        }
        write_held(held, screen)?;
    }
    write_queue(&state.snapshot.waiting, screen)?;
    let why = report::why(&state.snapshot);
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
        transaction_table::write(transactions, false, screen)?;
    }
    if let Some(holder) = state.database.holder() {
        writeln!(screen.out, "\n{}", transaction_table::advice(holder))?;
    }
    if let Some(lock) = &state.database.table_lock {
        writeln!(screen.out)?;
        transaction_table::write_table_lock(lock, screen.out)?;
    }
    Ok(())
}

fn write_held(held: &Held, screen: &mut Screen<'_>) -> io::Result<()> {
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
                // A handoff's lease is short until the new holder's next acquire request.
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
            RenewalState::Unknown => cell(
                "renewals can't be checked for this lock; run this command again, and the holder \
                 is alive if the time left has grown",
            ),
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

fn write_queue(waiting: &[WaitingTicket], screen: &mut Screen<'_>) -> io::Result<()> {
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
