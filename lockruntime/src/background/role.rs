//! What a loop uses its key for, and the error for a key with two uses.

use std::sync::{Arc, Mutex, Weak};

use super::stop::Stop;
use crate::error::ConfigError;
use crate::os::mutex::lock;
use crate::telemetry::{self, BackgroundEvent};

/// Loops with the same key and the same role are replicas. Loops with different roles block each
/// other, or take each other's periods for their own.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Role {
    /// A job with the schedule that has this text.
    Job(String),
    Leader,
}

impl Role {
    /// Logs the error too, because the result of a spawned future is usually dropped.
    pub(super) fn refuse(&self, key: &'static str, reason: &str) -> ConfigError {
        let name = match self {
            Self::Job(_) => "job",
            Self::Leader => "leader",
        };
        let error = ConfigError::new(format!("{name} {key:?} can't run: {reason}"));
        telemetry::background(key, &BackgroundEvent::Refused(&error));
        error
    }
}

/// A running loop's use of its key, which lasts until this is dropped.
pub(super) struct KeyUse {
    key: &'static str,
    role: Role,
    stop: Stop,
}

impl KeyUse {
    /// Fails if another loop of the same manager uses the key in another role.
    pub(super) fn register(key: &'static str, role: Role, stop: Stop) -> Result<Arc<Self>, String> {
        static USES: Mutex<Vec<Weak<KeyUse>>> = Mutex::new(Vec::new());
        let own = Arc::new(Self { key, role, stop });
        let mut uses = lock(&USES);
        uses.retain(|other| other.strong_count() > 0);
        let others: Vec<_> = uses.iter().filter_map(Weak::upgrade).collect();
        let has_conflict = others.iter().any(|other| own.conflicts_with(other));
        if !has_conflict {
            uses.push(Arc::downgrade(&own));
        }
        // One of `others` may be the last handle of a manager, whose drop must not hold this mutex.
        drop(uses);
        if has_conflict {
            return Err(
                "its key is used by two schedules, or by a job and a leader, so some of their work \
                 would never run; give each its own key"
                    .to_owned(),
            );
        }
        Ok(own)
    }

    /// A loop that is stopping doesn't count, because it is being replaced.
    fn conflicts_with(&self, other: &Self) -> bool {
        self.key == other.key
            && self.role != other.role
            && self.stop.has_same_manager(&other.stop)
            && !other.stop.is_requested()
    }
}
