//! `ls --interrupted`: prints the keys whose last attempt has an unknown outcome.

use std::io;

use super::locks::write_gaps;
use super::render::{self, Cell, cell, table};
use super::replace::is_layer_key;
use super::{NO_REPLY, Outcome, SUCCESS, Screen, advice};
use crate::backend::InterruptedKey;
use crate::manager::LockManager;
use crate::report::{self, time};

const LEFT_OUT: &str =
    "an attempt that still has its lease isn't listed, even if its process has died";

/// `lockctl ls --interrupted`.
pub(super) async fn list(locks: &LockManager, pattern: &str, screen: &mut Screen<'_>) -> Outcome {
    let list = locks.list_interrupted(pattern).await?;
    if screen.json {
        writeln!(screen.out, "{}", render::json(&report::interrupted(&list)))?;
    } else {
        write_gaps(&list.gaps, screen)?;
        if !list.keys.is_empty() {
            write_keys(&list.keys, screen)?;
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

fn write_keys(keys: &[InterruptedKey], screen: &mut Screen<'_>) -> io::Result<()> {
    let rows: Vec<_> = keys.iter().map(|entry| row(entry, screen)).collect();
    let head = [
        "KEY",
        "MARK ENDS IN",
        "EXPIRES AT",
        "IF IT WASN'T DONE, AND NEVER WILL BE",
    ];
    table(screen.out, screen.colored, &head, &rows)?;
    // A bank has no charge for an id that is still escaped, which would suggest `--not-done`.
    if keys.iter().any(|entry| entry.key.contains('%')) {
        writeln!(
            screen.out,
            "keys are percent-encoded, so decode an id before you search for it: %3A is a colon"
        )?;
    }
    if keys.iter().any(|entry| is_layer_key(&entry.key)) {
        writeln!(
            screen.out,
            "a key of the Idempotency-Key layer (idempotency:HASH:HASH) takes --done without JSON"
        )?;
    }
    writeln!(screen.out, "{LEFT_OUT}")?;
    writeln!(
        screen.out,
        "{} interrupted; each attempt started at its expiry less the TTL of `once`, unless \
         `record` made its mark. Wait until its request can't arrive any more, ask your bank what \
         it did (an empty lookup is no proof), and then record that with the command in its row \
         or, if it was done, with: {}",
        keys.len(),
        screen.advice.command("resolve", "KEY", " --done JSON")
    )
}

fn row(entry: &InterruptedKey, screen: &Screen<'_>) -> Vec<Cell> {
    vec![
        cell(report::label(&entry.key)),
        cell(time(entry.remaining)),
        cell(report::expiry(entry.ends)),
        cell(screen.advice.not_done(entry)),
    ]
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
