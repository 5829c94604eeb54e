//! `ls` and `watch`: print all locks as a table.

use std::io::{self, Write};
use std::time::Duration;

use futures_util::future::{Either, select};
use serde_json::json;

use super::database::Connection;
use super::pattern::KeyPattern;
use super::render::{self, Cell, Tone, WIDEST, caller, cell, clean, table, toned};
use super::table_lock::TableLock;
use super::transactions::{self, Transaction};
use super::{NO_REPLY, Outcome, SUCCESS, Screen, Stop, advice, declaration, transaction_table};
use crate::backend::{Held, Inventory, Listed, LockState, RECORD_VERSION, RenewalState};
use crate::manager::LockManager;
use crate::os::clock;
use crate::report::{self, Holders, LockList, label, time};

const HEAD: [&str; 9] = [
    "KEY",
    "AGE",
    "LEFT",
    "WAIT",
    "HOST",
    "PROCESS",
    "FUNCTION",
    "FENCING TOKEN",
    "OWNER",
];

/// What one update shows.
#[derive(Default)]
struct Overview {
    list: LockList,
    /// `None` without `--database`.
    transactions: Option<Vec<Transaction>>,
    table_lock: Option<TableLock>,
}

impl Overview {
    async fn read_database(
        &mut self,
        database: &Connection,
        prefix: &str,
        pattern: &KeyPattern,
    ) -> Result<(), String> {
        self.transactions = Some(Vec::new());
        self.table_lock = database.table_lock().await?;
        if self
            .table_lock
            .as_ref()
            .is_some_and(|lock| lock.blocks_reads)
        {
            let gap = "the keys of transactions can't be read while lockruntime.commits is blocked";
            self.list.inventory.gaps.push(gap.to_owned());
        } else {
            self.transactions = Some(transactions::listed(database, prefix, pattern).await?);
        }
        Ok(())
    }
}

async fn overview(
    locks: &LockManager,
    pattern: &str,
    database: Option<&Connection>,
) -> Result<Overview, String> {
    let pattern = KeyPattern::new(pattern);
    let mut overview = Overview::default();
    if locks.has_storage() {
        let listed = locks.list(&pattern.widen()).await;
        let mut inventory = listed.map_err(|error| report::explain(&error))?;
        inventory.locks.retain(|lock| pattern.matches(&lock.key));
        overview.list = LockList::complete(locks, inventory).await;
    }
    if let Some(database) = database {
        match overview
            .read_database(database, locks.prefix(), &pattern)
            .await
        {
            Err(gap) if locks.has_storage() => overview.list.inventory.gaps.push(gap),
            outcome => outcome?,
        }
    }
    Ok(overview)
}

/// `lockctl ls`.
pub(super) async fn list(
    locks: &LockManager,
    pattern: &str,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let database_option = advice::database(database);
    let database = database.map(Connection::to).transpose()?;
    let overview = overview(locks, pattern, database.as_ref()).await;
    let overview = overview.map_err(|error| Stop::Failed(error, NO_REPLY))?;
    if let Some(database) = database {
        database.close().await;
    }
    write(&overview, false, screen)?;
    let Overview {
        list: LockList { inventory, .. },
        transactions,
        ..
    } = overview;
    let is_empty = inventory.locks.is_empty() && transactions.unwrap_or_default().is_empty();
    if is_empty {
        advice::about_pasted(pattern, "ls", "", screen)?;
    }
    if is_empty && !screen.json {
        if !pattern.contains('*') {
            writeln!(
                screen.out,
                "a pattern must match a whole key; to search for a part: {}",
                screen
                    .advice
                    .command("ls", &format!("*{pattern}*"), &database_option)
            )?;
        }
        // A mark or a result can keep a function from running although nobody holds its key.
        if inventory.gaps.is_empty() {
            if locks.has_storage() && locks.capabilities().marks {
                let command = screen.advice.command("ls", pattern, " --interrupted");
                writeln!(screen.out, "to list interrupted attempts: {command}")?;
            }
            writeln!(
                screen.out,
                "ls doesn't list stored results or marks of interrupted attempts; to check a key: {}",
                screen.advice.command("show", "KEY", &database_option)
            )?;
            declaration::write_note(locks, screen).await?;
        }
        if locks.has_storage() {
            hint(locks, pattern, "ls", screen).await?;
        }
    }
    Ok(if inventory.gaps.is_empty() {
        SUCCESS
    } else {
        NO_REPLY
    })
}

/// Prints other systems with such locks. Somebody who finds nothing may have forgotten `--app` or `--env`.
pub(super) async fn hint(
    locks: &LockManager,
    pattern: &str,
    verb: &str,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    for (app, environment) in locks.elsewhere(pattern).await {
        writeln!(
            screen.out,
            "a matching lock exists under another app or env: {}",
            screen
                .advice
                .in_system(&app, &environment)
                .command(verb, pattern, "")
        )?;
    }
    Ok(())
}

/// `lockctl watch`.
pub(super) async fn watch(
    locks: &LockManager,
    pattern: &str,
    database: Option<&str>,
    every: Duration,
    times: Option<u64>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let database = database.map(Connection::to).transpose()?;
    let mut end = Box::pin(crate::os::signal::shutdown_signal());
    let mut updates = 0;
    // success as soon as there was one reply
    let mut code = NO_REPLY;
    loop {
        let list = Box::pin(overview(locks, pattern, database.as_ref()));
        let listed = match select(list, end.as_mut()).await {
            Either::Left((listed, _)) => listed,
            Either::Right(_) => return Ok(SUCCESS),
        };
        let (mut text, mut complaints) = (Vec::new(), Vec::new());
        let mut frame = Screen {
            out: &mut text,
            complaints: &mut complaints,
            advice: screen.advice.clone(),
            ..*screen
        };
        match listed {
            Ok(listed) => {
                write(&listed, screen.redraws, &mut frame)?;
                code = SUCCESS;
            }
            // the storage may be back at the next update
            Err(error) if screen.json => {
                writeln!(text, "{}", render::json(&json!({ "error": error })))?;
            }
            Err(error) => writeln!(text, "{}", clean(&error))?,
        }
        if screen.redraws && !screen.json {
            complaints.append(&mut text);
            redraw(&String::from_utf8_lossy(&complaints), screen.out)?;
        } else {
            screen.complaints.write_all(&complaints)?;
            screen.out.write_all(&text)?;
        }
        screen.out.flush()?;
        updates += 1;
        if times.is_some_and(|times| updates >= times) {
            return Ok(code);
        }
        if let Either::Right(_) = select(Box::pin(clock::sleep(every)), end.as_mut()).await {
            return Ok(SUCCESS);
        }
    }
}

/// Replaces the text on the terminal. Writes all of it at once, and only as much as fits, so that nothing flickers or scrolls.
fn redraw(text: &str, out: &mut dyn Write) -> io::Result<()> {
    let height = terminal_size::terminal_size().map_or(usize::MAX, |(_, height)| height.0.into());
    out.write_all(frame(text, height).as_bytes())
}

/// Cuts a text to the height of a terminal. Keeps its last line, which has the totals.
fn frame(text: &str, height: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    // the cursor needs a line
    let room = height.saturating_sub(1).max(3);
    // moves the cursor to the top, and turns line wrapping off
    let mut frame = "\x1b[H\x1b[?7l".to_owned();
    let mut add = |line: &str| {
        frame.push_str(line);
        frame.push_str("\x1b[K\n");
    };
    match lines.split_last() {
        Some((last, rest)) if lines.len() > room => {
            let (seen, more) = rest.split_at(room - 2);
            seen.iter().copied().for_each(&mut add);
            add(&format!(
                "… and {} more; use a pattern to narrow the list",
                more.len()
            ));
            add(last);
        }
        _ => lines.into_iter().for_each(&mut add),
    }
    frame.push_str("\x1b[J\x1b[?7h");
    frame
}

fn write(overview: &Overview, redraws: bool, screen: &mut Screen<'_>) -> io::Result<()> {
    let transactions = overview.transactions.as_deref().unwrap_or_default();
    if screen.json {
        let mut value = report::list(&overview.list);
        if let (Some(fields), Some(_)) = (value.as_object_mut(), &overview.transactions) {
            let all = transactions.iter().map(Transaction::json);
            fields.insert("transactions".to_owned(), all.collect());
            fields.extend(
                overview
                    .table_lock
                    .as_ref()
                    .map(|lock| ("tableLock".to_owned(), lock.json())),
            );
        }
        transaction_table::explain_hidden(transactions, screen.complaints)?;
        return writeln!(screen.out, "{}", render::json(&value));
    }
    let Inventory { locks, gaps } = &overview.list.inventory;
    write_gaps(gaps, screen)?;
    if let Some(lock) = &overview.table_lock {
        transaction_table::write_table_lock(lock, screen.out)?;
    } else if locks.is_empty() && transactions.is_empty() && gaps.is_empty() {
        return writeln!(screen.out, "no locks are held, and no calls are waiting");
    }
    if !locks.is_empty() {
        write_locks(&overview.list, redraws, screen)?;
    }
    if transactions.is_empty() {
        return Ok(());
    }
    if !locks.is_empty() {
        writeln!(screen.out)?;
    }
    transaction_table::write(transactions, redraws, screen)?;
    let held: usize = transactions.iter().map(|it| it.held().count()).sum();
    let waiting = transactions.iter().filter_map(Transaction::awaited).count();
    writeln!(
        screen.out,
        "in transactions: {held} held, {waiting} waiting"
    )
}

pub(super) fn write_gaps(gaps: &[String], screen: &mut Screen<'_>) -> io::Result<()> {
    for gap in gaps {
        writeln!(
            screen.complaints,
            "lockctl: the list is incomplete: {}",
            clean(gap)
        )?;
    }
    Ok(())
}

fn write_locks(list: &LockList, redraws: bool, screen: &mut Screen<'_>) -> io::Result<()> {
    let locks = &list.inventory.locks;
    let to_row = |lock: &Listed| row(lock, list.shared.get(&lock.key));
    let mut rows: Vec<_> = locks.iter().map(to_row).collect();
    if redraws {
        // a long name would make the table too wide
        for row in &mut rows {
            let last = row.pop();
            let narrow = row.drain(..).map(|cell| cell.within(WIDEST));
            *row = narrow.chain(last).collect();
        }
    }
    table(screen.out, screen.colored, &HEAD, &rows)?;
    let held = locks
        .iter()
        .filter(|lock| matches!(lock.state, LockState::Held(_)));
    let waiting: u64 = locks.iter().map(|lock| lock.waiting).sum();
    writeln!(screen.out, "{} held, {waiting} waiting", held.count())
}

fn row(lock: &Listed, shared: Option<&Holders>) -> Vec<Cell> {
    let key = cell(label(&lock.key));
    let waiting = match lock.waiting {
        0 => toned("-", Tone::Faint),
        waiting => toned(waiting.to_string(), Tone::Warning),
    };
    match &lock.state {
        LockState::Held(held) if held.is_of_several() => shared_row(key, held, shared, waiting),
        LockState::Held(held) => held_row(key, held, waiting),
        LockState::Free => {
            let note = toned(
                "free; the first waiter gets it at its next heartbeat",
                Tone::Warning,
            );
            vec![key, cell("-"), cell("-"), waiting, note]
        }
        LockState::Broken { what, left } => {
            let left = left.map_or_else(|| "forever".to_owned(), time);
            vec![
                key,
                cell("?"),
                cell(left),
                waiting,
                toned(format!("broken: {what}"), Tone::Bad),
            ]
        }
    }
}

fn shared_row(key: Cell, held: &Held, holders: Option<&Holders>, waiting: Cell) -> Vec<Cell> {
    let age = match holders {
        Some(holders) if holders.is_complete() => time(holders.oldest.age),
        _ => format!(
            "at least {}",
            time(holders.map_or(held.age, |it| it.oldest.age))
        ),
    };
    let left = match holders.map_or(0, Holders::count_overdue) {
        0 => cell(time(held.left)),
        overdue => toned(format!("{}, {overdue} overdue", time(held.left)), Tone::Bad),
    };
    let note = format!("several holders ({}); see lockctl show", held.sharing);
    vec![key, cell(age), left, waiting, cell(note)]
}

fn held_row(key: Cell, held: &Held, waiting: Cell) -> Vec<Cell> {
    let left = match held.renewal_state() {
        RenewalState::Overdue { .. } => toned(format!("{}, overdue", time(held.left)), Tone::Bad),
        RenewalState::Renewed | RenewalState::Unknown => cell(time(held.left)),
    };
    let mut row = vec![key, cell(time(held.age)), left, waiting];
    match &held.holder {
        Some(holder) => row.extend(caller(holder)),
        None => row.extend([cell("?"), cell("?"), cell("?")]),
    }
    row.push(cell(held.token.to_string()));
    let owner = held.owner.to_string();
    row.push(if held.version > RECORD_VERSION {
        toned(
            format!("{owner}  (newer record version {})", held.version),
            Tone::Warning,
        )
    } else {
        toned(owner, Tone::Faint)
    });
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_fits_its_terminal_and_keeps_the_sum() {
        let text = "KEY\na\nb\nc\n3 held\n";
        let shown = |height| {
            let frame = frame(text, height);
            let frame = frame.strip_prefix("\x1b[H\x1b[?7l").unwrap();
            let frame = frame.strip_suffix("\x1b[J\x1b[?7h").unwrap();
            frame.replace("\x1b[K", "")
        };
        assert_eq!(shown(6), text);
        assert_eq!(
            shown(5),
            "KEY\na\n… and 2 more; use a pattern to narrow the list\n3 held\n"
        );
    }
}
