//! The rule by which the benchmarks' sweep judges a cell. A benchmark can't have tests of its own.

#[expect(dead_code, reason = "only the sweep uses the rest")]
#[path = "../../../lockruntime/benches/sweep/outcome.rs"]
mod outcome;

use outcome::{Harm, Outcome, find_repeated_harms, join};

fn run(harm: Option<Harm>, delay: f64) -> Outcome {
    Outcome {
        harms: harm.into_iter().collect(),
        delay,
        connections: 0,
    }
}

#[test]
fn a_cell_is_behind_if_both_runs_are_even_with_different_harms() {
    let unharmed = run(None, 0.1);
    let failed = run(Some(Harm::Failed), 0.1);
    let slow = run(None, 5.0);
    for (runs, other, expected) in [
        ([&failed, &slow], &unharmed, "failed,slow"),
        ([&failed, &failed], &unharmed, "failed"),
        ([&failed, &unharmed], &unharmed, ""),
        ([&unharmed, &slow], &unharmed, ""),
        ([&failed, &slow], &slow, ""),
    ] {
        let harms = find_repeated_harms(&runs.map(Outcome::clone), other);
        assert_eq!(join(&harms), expected);
    }
}
