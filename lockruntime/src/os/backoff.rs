//! Pauses between attempts, which double.

use std::time::Duration;

/// A pause that doubles from `first` to `longest`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    pub(crate) const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            failures: 0,
        }
    }

    /// The pause after it has doubled this many times. For callers that count their attempts themselves.
    pub(crate) fn after(self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures);
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// The pause that is due.
    pub(crate) fn pause(self) -> Duration {
        self.after(self.failures)
    }

    /// Returns the pause that is due, and doubles the next one.
    pub(crate) fn advance(&mut self) -> Duration {
        let pause = self.pause();
        self.failures = self.failures.saturating_add(1);
        pause
    }

    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
        let pauses = [(); 5].map(|()| backoff.advance().as_millis());
        assert_eq!(pauses, [20, 40, 80, 100, 100]);
        assert_eq!(backoff.after(u32::MAX).as_millis(), 100);
        backoff.reset();
        assert_eq!(backoff.pause().as_millis(), 20);
    }
}
