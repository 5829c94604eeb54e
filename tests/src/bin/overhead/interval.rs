//! Medians with their confidence intervals.

pub(crate) struct Median {
    pub(crate) middle: f64,
    low: f64,
    high: f64,
}

/// The median of samples and its 95 % confidence interval, by ranks, so that it is valid for every distribution.
pub(crate) fn median(mut samples: Vec<f64>) -> Median {
    samples.sort_unstable_by(f64::total_cmp);
    let count = samples.len();
    // the interval spans 1.96 binomial standard deviations each way: 0.98 * sqrt(count) ranks, rounded up here to ceil(sqrt(count))
    let reach = (1..=count)
        .find(|reach| reach * reach >= count)
        .unwrap_or(0);
    let at = |rank: usize| samples.get(rank.min(count.saturating_sub(1)));
    let at = |rank| at(rank).copied().unwrap_or(f64::NAN);
    Median {
        middle: at(count / 2),
        low: at((count / 2).saturating_sub(reach)),
        high: at(count / 2 + reach),
    }
}

impl Median {
    pub(crate) fn percent(&self) -> String {
        let [middle, low, high] = [self.middle, self.low, self.high].map(|part| part * 100.0);
        format!("{middle:+.1} % ({low:+.1} to {high:+.1})")
    }
}
