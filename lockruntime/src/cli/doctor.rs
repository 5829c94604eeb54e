//! `doctor`: checks whether the storage is fit for locks.

use super::render::{self, cell, clean, state, table};
use super::{Outcome, PROBLEM, SUCCESS, Screen};
use crate::backend::{CheckState, ServerInfo};
use crate::manager::LockManager;
use crate::report;

/// `lockctl doctor`.
pub(super) async fn doctor(
    locks: &LockManager,
    database: Option<&str>,
    screen: &mut Screen<'_>,
) -> Outcome {
    let mut servers = locks.server_info().await?;
    if let Some(url) = database {
        servers.push(super::database::check(url).await?);
    }
    let states = || {
        servers
            .iter()
            .flat_map(|server| &server.checks)
            .map(|check| check.state)
    };
    let unchecked = states()
        .filter(|state| *state == CheckState::Unknown)
        .count();
    let problems = states().filter(|state| *state != CheckState::Good).count() - unchecked;
    if screen.json {
        writeln!(screen.out, "{}", render::json(&report::servers(&servers)))?;
    } else {
        for server in &servers {
            write(server, screen)?;
        }
        match (problems, unchecked) {
            (0, 0) => writeln!(screen.out, "no problems")?,
            (1, 0) => writeln!(screen.out, "1 problem")?,
            (_, 0) => writeln!(screen.out, "{problems} problems")?,
            (0, _) => writeln!(screen.out, "{unchecked} not checked")?,
            (1, _) => writeln!(screen.out, "1 problem, {unchecked} not checked")?,
            _ => writeln!(screen.out, "{problems} problems, {unchecked} not checked")?,
        }
        let checks = servers.iter().flat_map(|server| &server.checks);
        for note in checks.filter(|check| check.is_note) {
            writeln!(screen.out, "note: {}", clean(&note.result))?;
        }
    }
    Ok(if problems + unchecked == 0 {
        SUCCESS
    } else {
        PROBLEM
    })
}

fn write(server: &ServerInfo, screen: &mut Screen<'_>) -> std::io::Result<()> {
    writeln!(screen.out, "{}", clean(&server.address))?;
    let row = |check: &crate::backend::Check| {
        vec![
            cell("  "),
            if check.is_note {
                cell("note")
            } else {
                state(check.state)
            },
            cell(check.topic),
            cell(&check.result),
        ]
    };
    let rows: Vec<_> = server.checks.iter().map(row).collect();
    table(screen.out, screen.colored, &[], &rows)
}
