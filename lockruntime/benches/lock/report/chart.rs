//! Draws the results as two charts, for light and dark pages.

use std::fmt::Write;
use std::path::Path;

use super::Row;
use super::goal::Verdict;
use super::table::{Scale, figure};

/// The rows that the charts show. The table has all rows.
const SHOWN: [&str; 7] = [
    "uncontended, one task, p50",
    "uncontended, 256 tasks, own keys",
    "one task through a slow proxy",
    "burst of 16",
    "handoff, 16 waiters, p50",
    "longest / mean wait, 16 waiters",
    "Jain's index, 16 waiters",
];
const WIDTH: f64 = 760.0;
const NAMES: f64 = 180.0;
const BARS: f64 = 440.0;
const LINE: f64 = 22.0;

struct Palette {
    name: &'static str,
    page: &'static str,
    text: &'static str,
    faint: &'static str,
    ours: &'static str,
    others: &'static str,
    missed: &'static str,
}

const PALETTES: [Palette; 2] = [
    Palette {
        name: "light",
        page: "#ffffff",
        text: "#1f2328",
        faint: "#59636e",
        ours: "#0969da",
        others: "#afb8c1",
        missed: "#bc4c00",
    },
    Palette {
        name: "dark",
        page: "#0d1117",
        text: "#e6edf3",
        faint: "#9198a1",
        ours: "#4493f8",
        others: "#484f58",
        missed: "#db6d28",
    },
];

/// Writes `lock-light.svg` and `lock-dark.svg`, unless there are no rows to show.
pub(super) fn write(rows: &[Row], folder: &Path) {
    let groups: Vec<Vec<&Row>> = (SHOWN.iter())
        .map(|what| {
            rows.iter()
                .filter(|row| row.what == *what)
                .collect::<Vec<_>>()
        })
        .filter(|group| !group.is_empty())
        .collect();
    if groups.is_empty() {
        return;
    }
    for palette in &PALETTES {
        let file = folder.join(format!("lock-{}.svg", palette.name));
        std::fs::write(file, picture(&groups, palette)).expect("the folder is writable");
    }
}

fn picture(groups: &[Vec<&Row>], palette: &Palette) -> String {
    let mut body = String::new();
    let mut y = 14.0;
    for group in groups {
        y += LINE;
        let Some(first) = group.first() else { continue };
        let values = || group.iter().filter_map(|row| row.value);
        let scale = Scale::over(
            values().fold(f64::MAX, f64::min),
            values().fold(0.0, f64::max),
        );
        let mut title = first.what.clone();
        if !first.unit.is_empty() {
            title = format!("{title} ({})", first.unit);
        }
        if scale.logarithmic {
            title += ", logarithmic";
        }
        text(&mut body, 12.0, y, palette.text, "600", &title);
        for row in group {
            y += LINE;
            bar(&mut body, y, row, scale, palette);
        }
        y += LINE * 0.6;
    }
    let height = y + 14.0;
    let Palette { page, .. } = palette;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height:.0}\" viewBox=\"0 0 {WIDTH} {height:.0}\" \
         font-family=\"system-ui, sans-serif\" font-size=\"13\" role=\"img\" aria-label=\"Benchmarks\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"{page}\"/>\n{body}</svg>\n"
    )
}

fn bar(body: &mut String, y: f64, row: &Row, scale: Scale, palette: &Palette) {
    let ours = ["attribute", "guard"].contains(&row.who.as_str());
    let color = match row.verdict() {
        Some(Verdict::Missed) => palette.missed,
        _ if ours => palette.ours,
        _ => palette.others,
    };
    let length = scale.part(row.value()).clamp(0.0, 1.0) * BARS;
    text(body, 12.0, y, palette.faint, "400", &row.who);
    writeln!(
        body,
        "<rect x=\"{NAMES}\" y=\"{:.1}\" width=\"{length:.1}\" height=\"14\" rx=\"2\" fill=\"{color}\"/>",
        y - 11.5
    )
    .expect("writing to a string never fails");
    text(
        body,
        NAMES + length + 6.0,
        y,
        palette.text,
        "400",
        &figure(row),
    );
}

fn text(body: &mut String, x: f64, y: f64, color: &str, weight: &str, text: &str) {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    writeln!(
        body,
        "<text x=\"{x:.1}\" y=\"{y:.1}\" fill=\"{color}\" font-weight=\"{weight}\">{text}</text>"
    )
    .expect("writing to a string never fails");
}
