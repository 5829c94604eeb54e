//! Decides when to stop waiting for a replica that keeps replying, but is too far behind to confirm.
//! `INFO` shows it as in sync, so it would otherwise stop all payments. This reads no clock.

use std::time::Duration;

use crate::os::clock::Moment;

/// For how long the minimum suffices, before the replica gets another whole wait.
pub(super) const EXCUSED_FOR: Duration = Duration::from_secs(30);

/// The last whole wait that a replica in sync has missed, unless it has caught up since.
#[derive(Default)]
pub(super) struct Laggard(Option<Miss>);

struct Miss {
    at: Moment,
    in_sync: usize,
}

impl Laggard {
    /// Notes that fewer than `in_sync` replicas have confirmed. Returns whether that is news.
    pub(super) fn record_miss(&mut self, in_sync: usize, now: Moment) -> bool {
        self.0.replace(Miss { at: now, in_sync }).is_none()
    }

    pub(super) fn record_confirmations(&mut self, count: usize) {
        self.0.take_if(|miss| count >= miss.in_sync);
    }

    pub(super) fn is_excused(&self, now: Moment) -> bool {
        self.0
            .as_ref()
            .is_some_and(|miss| now.since(miss.at) < EXCUSED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_replica_is_tried_again_later_but_only_reported_again_after_it_has_caught_up() {
        let mut laggard = Laggard::default();
        let start = Moment::from_nanos(1);
        let later = start + EXCUSED_FOR;
        assert!(laggard.record_miss(2, start));
        laggard.record_confirmations(1);
        assert!(laggard.is_excused(start));
        assert!(!laggard.is_excused(later));
        assert!(!laggard.record_miss(2, later));
        laggard.record_confirmations(2);
        assert!(!laggard.is_excused(later));
        assert!(laggard.record_miss(2, later));
    }
}
