//! Formats the results as text, with bars.

use std::fmt::Write;

use super::Row;

const WIDTH: usize = 24;

/// Formats one result as a line.
pub(super) fn line(row: &Row) -> String {
    let mut line = format!("{}: {} {}", row.what, row.who, figure(row));
    if let Some(goal) = row.goal {
        write!(line, "  [{}]", goal.text(row.value())).expect("writing to a string never fails");
    }
    if !row.detail.is_empty() {
        write!(line, "  {}", row.detail).expect("writing to a string never fails");
    }
    line
}

/// Formats all results, grouped by what they measure.
pub(super) fn whole(rows: &[Row]) -> String {
    let mut text = String::new();
    let mut write = |line: String| {
        text.push_str(line.trim_end());
        text.push('\n');
    };
    let mut whats: Vec<&str> = Vec::new();
    for row in rows {
        if !whats.contains(&row.what.as_str()) {
            whats.push(&row.what);
        }
    }
    for what in whats {
        let group: Vec<_> = rows.iter().filter(|row| row.what == what).collect();
        write(format!("\n{what}"));
        let most = group.iter().map(|row| row.value()).fold(0.0, f64::max);
        let least = group.iter().map(|row| row.value()).fold(f64::MAX, f64::min);
        let scale = Scale::over(least, most);
        for row in &group {
            let goal = row
                .goal
                .map(|goal| goal.text(row.value()))
                .unwrap_or_default();
            let bar = scale.bar(row.value());
            write(format!(
                "  {:<24} {:>14}  {bar:<WIDTH$}  {goal:<30} {}",
                row.who,
                figure(row),
                row.detail
            ));
        }
    }
    text
}

fn figure(row: &Row) -> String {
    let Some(value) = row.value else {
        return "not measured".to_owned();
    };
    let digits = match value {
        0.0 => 0,
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{value:.digits$} {}", row.unit)
        .trim_end()
        .to_owned()
}

/// The scale of the bars: linear, or logarithmic if the values are far apart.
#[derive(Clone, Copy)]
struct Scale {
    least: f64,
    most: f64,
    logarithmic: bool,
}

impl Scale {
    fn over(least: f64, most: f64) -> Self {
        let logarithmic = least > 0.0 && most / least > 30.0;
        Self {
            least,
            most,
            logarithmic,
        }
    }

    /// From 0 to 1.
    fn part(self, value: f64) -> f64 {
        if self.logarithmic {
            // keeps the shortest bar visible
            let decades = (self.most / self.least).log10();
            ((value / self.least).log10() + 0.3) / (decades + 0.3)
        } else if self.most > 0.0 {
            value / self.most
        } else {
            0.0
        }
    }

    fn bar(self, value: f64) -> String {
        let part = self.part(value).clamp(0.0, 1.0);
        let length = (1..=WIDTH)
            .filter(|step| crate::work::count(*step) <= part * crate::work::count(WIDTH) + 0.5);
        "█".repeat(length.count())
    }
}
