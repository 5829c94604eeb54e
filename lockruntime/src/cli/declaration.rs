//! `init` and `retire`: let calls with `"refuse"` use a Redis, or keep them off it.
//!
//! They only record the operator's decision, and change no lock, result or mark. Each succeeds
//! once a failover would keep that decision, and the current master shows it.

use std::io;

use serde_json::json;

use super::render::{self, clean};
use super::{NO_REPLY, Outcome, SUCCESS, Screen, Stop, USAGE_ERROR};
use crate::backend::declaration::{DECLARATION_TRUST, DeclarationRequest};
use crate::manager::LockManager;
use crate::os::clock;
use crate::report::explain;

const CANNOT_RETIRE: &str = "nothing was retired, and calls with \"refuse\" still start there, \
    because only one Redis and Sentinel have a declaration. To keep payments off this backend, stop \
    every instance that uses it, and before you start them again, stop its servers or revoke your \
    service's login";

/// `lockctl init` and `lockctl retire`.
pub(super) async fn change(
    locks: &LockManager,
    request: DeclarationRequest,
    screen: &mut Screen<'_>,
) -> Outcome {
    let declares = request == DeclarationRequest::Declare;
    let before = locks.request_declaration(request).await?;
    if before.is_some() {
        confirm(locks, declares).await?;
    } else if !declares {
        return Err(Stop::Failed(CANNOT_RETIRE.to_owned(), USAGE_ERROR));
    }
    if screen.json {
        let (app, environment) = locks.system();
        let value = json!({
            "app": app,
            "env": environment,
            "server": before.as_ref().map(|state| &state.server),
            "database": locks.database_name(),
        });
        writeln!(screen.out, "{}", render::json(&value))?;
        return Ok(SUCCESS);
    }
    let Some(before) = before else {
        writeln!(
            screen.out,
            "nothing to declare: only one Redis and Sentinel have a declaration"
        )?;
        return Ok(SUCCESS);
    };
    let database = locks.database_name().unwrap_or("0");
    let place = format!(
        "{} on Redis at {}, database {database}",
        before.names, before.server
    );
    let report = match (declares, before.is_declared()) {
        (true, false) => format!(
            "declared: {place}. Calls with \"refuse\" now start there, and take a key without a \
             result or a mark for one that was never paid"
        ),
        (true, true) => format!(
            "already declared: {place}. If calls still fail, compare these with their error"
        ),
        (false, true) => format!(
            "retired: {place}. No further call with \"refuse\" starts there, and its results and \
             marks stay"
        ),
        (false, false) => format!(
            "not declared, so there was nothing to retire: {place}. If your service pays, compare \
             these with its URL"
        ),
    };
    writeln!(screen.out, "{}", clean(&report))?;
    Ok(SUCCESS)
}

async fn confirm(locks: &LockManager, declares: bool) -> Result<(), Stop> {
    if let Err(error) = locks.confirm_writes().await
        // A hosted server may never tell about its replicas. `init` accepts that, because a
        // declaration that a failover undoes only stops payments.
        && (!declares || error.kind().is_transient())
    {
        let message = format!(
            "the master has the change, but its replicas may not, so a failover could undo it. \
             Repeat the command when they are back, or after each failover if this server never \
             shows its replicas: {}",
            explain(&error)
        );
        return Err(Stop::Failed(message, NO_REPLY));
    }
    if !declares {
        // After this, every payment that can still start has its mark, so `copy` sees it.
        clock::sleep(DECLARATION_TRUST).await;
    }
    // After a failover, the confirmation was that of a master which may never have had the change.
    let after = locks.request_declaration(DeclarationRequest::Read).await?;
    if after.is_some_and(|state| state.is_declared() != declares) {
        let message = "the change is gone again, because of a failover, a restart, or another \
                       process that has written the declaration; repeat the command";
        return Err(Stop::Failed(message.to_owned(), NO_REPLY));
    }
    Ok(())
}

/// Says if the server isn't declared, because marks and results may then be missing from a list.
pub(super) async fn write_note(locks: &LockManager, screen: &mut Screen<'_>) -> io::Result<()> {
    match locks.find_declaration_note().await {
        Some(note) => writeln!(screen.out, "note: {}", clean(&note)),
        None => Ok(()),
    }
}
