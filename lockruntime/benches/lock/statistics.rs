//! Statistics over measurement windows.

/// The 50th percentile.
pub(crate) fn median(mut numbers: Vec<f64>) -> f64 {
    numbers.sort_unstable_by(f64::total_cmp);
    numbers.get(numbers.len() / 2).copied().unwrap_or(f64::NAN)
}

/// The given percentile.
pub(crate) fn at(mut numbers: Vec<f64>, percent: usize) -> f64 {
    numbers.sort_unstable_by(f64::total_cmp);
    let index = (numbers.len() * percent / 100).min(numbers.len().saturating_sub(1));
    numbers.get(index).copied().unwrap_or(f64::NAN)
}

/// The range of the middle half, as text.
pub(crate) fn quartiles(numbers: &[f64]) -> String {
    let [low, high] = [25, 75].map(|percent| at(numbers.to_vec(), percent));
    format!("quartiles {low:.2} to {high:.2}")
}

/// Jain's fairness index. It is 1 if all shares are equal.
pub(crate) fn jain(shares: &[f64]) -> f64 {
    let (sum, squares): (f64, f64) = (
        shares.iter().sum(),
        shares.iter().map(|share| share * share).sum(),
    );
    sum * sum / (crate::work::count(shares.len()) * squares)
}
