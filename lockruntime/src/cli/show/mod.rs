//! `show`: one lock, its queue, and why the first waiter isn't running.

mod fetch;
mod print;

use std::io;

use super::interrupted::{self, write_marks_elsewhere};
use super::locks::hint;
use super::render::clean;
use super::{NOT_HELD, Outcome, SUCCESS, Screen, advice, declaration, jobs};
use crate::manager::LockManager;
use crate::report::{self, label};
use fetch::KeyState;

/// `lockctl show`.
pub(super) async fn show(
    locks: &LockManager,
    key: &str,
    shows_value: bool,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let snapshot = match locks.snapshot_preferring_listed(key).await {
        Ok(snapshot) => snapshot,
        Err(error) => {
            let what = report::explain_broken(&error).ok_or(error)?;
            print::write_broken(key, &what, screen)?;
            return Ok(SUCCESS);
        }
    };
    let state = KeyState::fetch(locks, key, snapshot, shows_value, database).await?;
    if let Some(gap) = &state.database.gap {
        writeln!(
            screen.complaints,
            "lockctl: failed to list transactions: {}",
            clean(gap)
        )?;
    }
    let code = state.exit_code();
    let found_nothing =
        code == NOT_HELD && state.result.is_none() && state.mark.is_none() && state.job.is_none();
    if found_nothing && locks.has_storage() {
        // With a wrong name, a payment whose outcome is unknown looks like a healthy key.
        let (app, environment) = locks.system();
        writeln!(
            screen.complaints,
            "lockctl: {} has no lock, result or mark in the backend under app {app} and env \
             {environment}",
            label(key)
        )?;
    }
    if found_nothing && database.is_none() {
        writeln!(screen.complaints, "lockctl: {}", advice::ADD_DATABASE)?;
    }
    if found_nothing {
        advice::about_pasted(key, "show", "", screen)?;
    }
    if screen.json {
        print::write_json(locks, key, &state, database, screen)?;
    } else {
        print::write_summary(locks, key, &state, database, screen)?;
        if let Some(status) = &state.job {
            jobs::write_status(key, status, screen)?;
        }
        print::write_details(key, &state, screen)?;
        if found_nothing && locks.has_storage() {
            declaration::write_note(locks, screen).await?;
            write_escaped_marks(locks, key, screen).await?;
            hint(locks, key, "show", screen).await?;
            write_marks_elsewhere(locks, key, screen).await?;
        }
    }
    Ok(code)
}

/// Prints the marks whose key has these values, because an id with a colon is escaped in its key.
async fn write_escaped_marks(
    locks: &LockManager,
    key: &str,
    screen: &mut Screen<'_>,
) -> io::Result<()> {
    // This is only a hint, so an error is ignored.
    for mark in interrupted::find(locks, key).await.unwrap_or_default().keys {
        let show = screen.advice.command("show", &mark.key, "");
        writeln!(
            screen.out,
            "a matching mark exists under another key: {show}"
        )?;
    }
    Ok(())
}
