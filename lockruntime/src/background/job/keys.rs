//! The keys that a job locks. Finished periods are stored, so these keys must never change.

use crate::key::Key;

#[derive(Clone, Debug)]
pub(super) struct JobKeys {
    /// The job's name in logs and metrics.
    pub(super) name: &'static str,
    pub(super) job: Key,
    pub(super) period_template: &'static str,
}

impl JobKeys {
    pub(super) fn new(key: Key) -> Self {
        let name = key.name();
        Self {
            name,
            period_template: key.with_suffix(":<period>").name(),
            job: key.template(name),
        }
    }

    pub(super) fn period(&self, number: u64) -> Key {
        let key = self.job.with_suffix(&format!(":{number}"));
        key.template(self.period_template)
    }
}
