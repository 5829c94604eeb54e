//! `ls --interrupted`: prints the keys whose last attempt has an unknown outcome.

use std::io;

use super::locks::write_gaps;
use super::pattern::KeyPattern;
use super::render::{self, cell, table};
use super::{NO_REPLY, Outcome, SUCCESS, Screen, advice, declaration};
use crate::backend::{InterruptedKey, InterruptedList};
use crate::error::BackendError;
use crate::manager::LockManager;
use crate::report;

/// What an operator does between listing a mark and resolving it.
pub(super) const STEPS: &str = "Wait until the request can't arrive any more, and then ask your \
    bank what it did. An empty lookup is no proof. If it was done, first write the rows that the \
    function would have written, because it won't run again.";

const LEFT_OUT: &str =
    "an attempt that still has its lease isn't listed, even if its process has died";

/// `lockctl ls --interrupted`.
pub(super) async fn list(locks: &LockManager, pattern: &str, screen: &mut Screen<'_>) -> Outcome {
    let list = find(locks, pattern).await?;
    if screen.json {
        let mut value = report::interrupted(&list, &screen.advice);
        if let Some(fields) = value.as_object_mut() {
            let note = locks.find_declaration_note().await;
            fields.extend(note.map(|note| ("note".to_owned(), note.into())));
        }
        writeln!(screen.out, "{}", render::json(&value))?;
    } else {
        write_gaps(&list.gaps, screen)?;
        if !list.keys.is_empty() {
            write_keys(&list.keys, screen)?;
            declaration::write_note(locks, screen).await?;
        }
    }
    if list.keys.is_empty() {
        // A monitor polls with `--json`, and an empty list is its normal case.
        if list.gaps.is_empty() && !screen.json {
            write_nothing_found(locks, pattern, screen).await?;
        }
        advice::about_pasted(pattern, "ls", " --interrupted", screen)?;
    }
    Ok(if list.gaps.is_empty() {
        SUCCESS
    } else {
        NO_REPLY
    })
}

/// Lists the marks that match the pattern.
pub(super) async fn find(
    locks: &LockManager,
    pattern: &str,
) -> Result<InterruptedList, BackendError> {
    let pattern = KeyPattern::new(pattern);
    let mut list = locks.list_interrupted(&pattern.widen()).await?;
    list.keys.retain(|entry| pattern.matches(&entry.key));
    Ok(list)
}

fn write_keys(keys: &[InterruptedKey], screen: &mut Screen<'_>) -> io::Result<()> {
    let mut rows = Vec::new();
    for entry in keys {
        let started = report::start(entry.started);
        rows.push(vec![
            cell(report::label(&entry.key)),
            cell(started.as_deref().unwrap_or("unknown")),
            cell(describe_expiry(entry)),
            cell(report::values(&entry.key)),
        ]);
        let done = screen.advice.done(entry);
        let not_done = screen.advice.not_done(entry);
        rows.push(vec![cell(format!("  if it was done: {done}"))]);
        rows.push(vec![cell(format!(
            "  if it wasn't, and never will be: {not_done}"
        ))]);
    }
    let head = ["KEY", "STARTED", "EXPIRES", "VALUES"];
    table(screen.out, screen.colored, &head, &rows)?;
    writeln!(screen.out, "{} interrupted; {LEFT_OUT}", keys.len())?;
    writeln!(screen.out, "{STEPS} Replace JSON with its value.")
}

pub(super) fn describe_expiry(mark: &InterruptedKey) -> String {
    if report::is_forever(mark.remaining) {
        return "never".to_owned();
    }
    let expiry = report::expiry(mark.ends);
    format!("{expiry} (in {})", report::time(mark.remaining))
}

/// Names the system, because with a wrong `--app` or `--env` every payment looks settled.
async fn write_nothing_found(
    locks: &LockManager,
    pattern: &str,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    let (app, environment) = locks.system();
    writeln!(
        screen.out,
        "no interrupted attempts were found under app {app} and env {environment}\n{LEFT_OUT}"
    )?;
    declaration::write_note(locks, screen).await?;
    write_marks_elsewhere(locks, pattern, screen).await
}

/// Prints the other systems that have such marks.
pub(super) async fn write_marks_elsewhere(
    locks: &LockManager,
    pattern: &str,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    for (app, environment) in locks.interrupted_elsewhere(pattern).await {
        let advice = screen.advice.in_system(&app, &environment);
        writeln!(
            screen.out,
            "a matching mark exists under another app or env: {}",
            advice.command("ls", pattern, " --interrupted")
        )?;
    }
    Ok(())
}
