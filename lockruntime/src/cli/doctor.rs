//! `doctor`: checks whether the storage is fit for locks.

use super::render::{cell, clean, state, table};
use super::{Outcome, PROBLEM, SUCCESS, Screen};
use crate::backend::{CheckState, ServerInfo};
use crate::manager::LockManager;
use crate::report;

/// `lockctl doctor`.
pub(super) async fn doctor(locks: &LockManager, screen: &mut Screen<'_>) -> Outcome {
    let servers = locks.server_info().await?;
    let checks = servers.iter().flat_map(|server| &server.checks);
    let problems = checks
        .filter(|check| check.state != CheckState::Good)
        .count();
    if screen.json {
        writeln!(screen.out, "{}", report::servers(&servers))?;
    } else {
        for server in &servers {
            write(server, screen)?;
        }
        match problems {
            0 => writeln!(screen.out, "no problems")?,
            1 => writeln!(screen.out, "1 problem")?,
            problems => writeln!(screen.out, "{problems} problems")?,
        }
    }
    Ok(if problems == 0 { SUCCESS } else { PROBLEM })
}

fn write(server: &ServerInfo, screen: &mut Screen<'_>) -> std::io::Result<()> {
    writeln!(screen.out, "{}", clean(&server.address))?;
    let row = |check: &crate::backend::Check| {
        vec![
            cell("  "),
            state(check.state),
            cell(check.topic),
            cell(&check.result),
        ]
    };
    let rows: Vec<_> = server.checks.iter().map(row).collect();
    table(screen.out, screen.colored, &[], &rows)
}
