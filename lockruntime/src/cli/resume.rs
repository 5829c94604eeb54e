//! `resume`: lets calls with `"refuse"` go on after Redis has lost its data.
//!
//! It only records the operator's decision, and changes no lock, result or mark. The decision is
//! itself data on that server, so the next loss stops the calls again.

use serde_json::json;

use super::{Outcome, SUCCESS, Screen, render};
use crate::manager::LockManager;

/// `lockctl resume`.
pub(super) async fn resume(locks: &LockManager, screen: &mut Screen<'_>) -> Outcome {
    let backend = locks.backend_name().await?;
    let watchdog = locks.watchdog();
    let was_stopped = watchdog.call(|backend| backend.clear_data_loss()).await?;
    let (app, environment) = locks.system();
    if screen.json {
        let value = json!({ "app": app, "env": environment, "wasStopped": was_stopped });
        writeln!(screen.out, "{}", render::json(&value))?;
        return Ok(SUCCESS);
    }
    let place = format!(
        "app {app} and env {environment} at {}",
        render::clean(&backend)
    );
    if was_stopped {
        writeln!(
            screen.out,
            "resumed: calls with \"refuse\" go on for {place}, and a retry whose result is still \
             missing pays again. Calls with `on_mark` go on too, so they can cancel an order \
             whose mark is lost"
        )?;
    } else {
        writeln!(
            screen.out,
            "not stopped: no instance has reported lost data for {place}. If calls still fail \
             with that error, compare the URL and those names with your service's"
        )?;
    }
    Ok(SUCCESS)
}
