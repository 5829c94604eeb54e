//! The workers' password, which changes during a run.

use std::path::Path;

use lockruntime::{LockManager, LockManagerBuilder};
use tests::chaos::now;
use tests::chaos::plan::Planned;
use tests::server::Passwords;
use tests::timing;

use crate::stage::Stage;

/// A builder of managers that ask for the current password. `journal` is in the run's folder.
pub(crate) fn manager_builder(journal: &Path, seed: u64) -> LockManagerBuilder {
    let passwords = Passwords::of(journal.parent().expect("a journal is in a folder"));
    LockManager::builder().credentials(async move || {
        let credentials = passwords.credentials()?;
        // some log in again on their open connections, and the others only learn of a new password when they connect
        Ok::<_, std::io::Error>(match seed % 2 {
            0 => credentials.valid_for(timing::millis(2_000)),
            _ => credentials,
        })
    })
}

/// Rotates the password. Every other time, the workers can read it only a moment after the servers demand it.
pub(crate) fn rotate(passwords: &Passwords, stage: &dyn Stage, planned: &Planned) -> (u64, u64) {
    let (from, servers) = (now(), stage.data_servers());
    let late = planned.choice.is_multiple_of(2).then_some(planned.length);
    passwords.rotate(&servers, late);
    if late.is_none() {
        timing::block(planned.length);
        Passwords::disconnect(&servers);
    }
    (from, now())
}
