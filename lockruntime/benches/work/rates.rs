//! Measures payments in short windows, so that rivals can take turns and meet the same noise.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

pub(crate) const ROUNDS: usize = 15;
const WINDOW: Duration = Duration::from_millis(400);

/// Returns the payments a second of all tasks together.
pub(crate) async fn measure<F>(tasks: usize, pay: impl Fn() -> F + Clone + Send + 'static) -> f64
where
    F: Future<Output = ()> + Send,
{
    let start = Instant::now();
    let callers = (0..tasks).map(|_| {
        let pay = pay.clone();
        tokio::spawn(async move {
            let mut payments = 0.0;
            while start.elapsed() < WINDOW {
                pay().await;
                payments += 1.0;
            }
            payments
        })
    });
    let counts = join_all(callers).await.into_iter();
    let payments: f64 = counts.map(|count| count.expect("no call fails")).sum();
    payments / start.elapsed().as_secs_f64()
}

/// The median, and the quartiles in parentheses.
pub(crate) fn summarize(figures: impl Iterator<Item = f64>, decimals: usize) -> String {
    let mut figures: Vec<_> = figures.collect();
    let last = figures.len() - 1;
    let [median, low, high] = [50, 25, 75]
        .map(|percent| *(figures.select_nth_unstable_by(last * percent / 100, f64::total_cmp)).1);
    format!("{median:.decimals$} ({low:.decimals$} to {high:.decimals$})")
}
