//! Keeps a command off a primary of PostgreSQL that another host of its URL has replaced.
//!
//! A new process takes the first primary that it finds. On a replaced one, a paid key looks unpaid,
//! and whatever a command writes is lost.

use super::render::clean;
use super::{NO_REPLY, Screen, Stop};
use crate::backend::CheckState;
use crate::manager::LockManager;

/// Fails if the primary in use has been replaced, and warns of any other doubt about it.
pub(super) async fn require_leader(
    locks: &LockManager,
    screen: &mut Screen<'_>,
) -> Result<(), Stop> {
    // Each command has its own way to report a backend that is down, and `watch` outlasts that.
    let Ok(checks) = locks.check_hosts().await else {
        return Ok(());
    };
    for check in checks {
        match check.state {
            CheckState::Good => {}
            CheckState::Warning | CheckState::Unknown => {
                writeln!(
                    screen.complaints,
                    "lockctl: warning: {}",
                    clean(&check.result)
                )?;
            }
            CheckState::Bad => {
                let message = format!(
                    "nothing was read or changed, because {}. Until then, give a URL with only the \
                     host that you mean",
                    check.result
                );
                return Err(Stop::Failed(message, NO_REPLY));
            }
        }
    }
    Ok(())
}
