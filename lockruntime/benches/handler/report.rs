//! Collects each variant's windows, and prints them as a Markdown table.

use crate::clients::{Load, Window};
use crate::service::Variant;

pub(crate) struct Row {
    pub(crate) variant: Variant,
    rates: Vec<f64>,
    times: Vec<f64>,
    lost_updates: i64,
}

impl Row {
    pub(crate) fn new(variant: Variant) -> Self {
        Self {
            variant,
            rates: Vec::new(),
            times: Vec::new(),
            lost_updates: 0,
        }
    }

    pub(crate) fn add(&mut self, window: Window, lost_updates: i64) {
        self.rates.push(window.per_second);
        self.times.extend(window.times);
        self.lost_updates += lost_updates;
    }
}

pub(crate) fn print_header() {
    println!(
        "| clients | lock | requests a second | p50, ms | p99, ms | slowest, ms | lost updates |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- |");
}

pub(crate) fn print_rows(load: Load, rows: &[Row]) {
    for row in rows {
        let name = match row.variant {
            Variant::Unlocked => "none",
            Variant::Polls1Ms => "`SET NX`, every 1 ms",
            Variant::Polls50Ms => "`SET NX`, every 50 ms",
            Variant::Attribute => "the attribute",
            Variant::OnceByHand => "`once` by hand",
            Variant::Once => "`once`",
        };
        let rate = find_percentile(&row.rates, 50);
        let [p50, p99, slowest] = [50, 99, 100].map(|percent| find_percentile(&row.times, percent));
        println!(
            "| {load} | {name} | {rate:.0} | {p50:.2} | {p99:.2} | {slowest:.0} | {} of {} |",
            row.lost_updates,
            row.times.len()
        );
    }
}

fn find_percentile(values: &[f64], percent: usize) -> f64 {
    let index = (values.len() - 1) * percent / 100;
    *values
        .to_vec()
        .select_nth_unstable_by(index, f64::total_cmp)
        .1
}
