//! Checks that an alert or a log line leads to its steps in the runbook.

use std::fs;

use super::{anchors, files_in, in_crate, read, table_rows};

const RUNBOOK: &str = include_str!("../../../lockruntime/src/docs/operating.md");
const RULES: &str = "../examples/ops/prometheus-alerts.yml";
const PARTS: [&str; 5] = ["Meaning", "Customers see", "Run", "Do", "It is over when"];

/// Returns the library's code without its tests and comments, and with its strings on one line.
fn read_library() -> String {
    let mut code = String::new();
    for file in files_in(in_crate("src"), "rs") {
        let path = file.strip_prefix(in_crate("src")).unwrap();
        if path.with_extension("").iter().any(|part| part == "tests") {
            continue;
        }
        let source = fs::read_to_string(file).unwrap();
        let lines = source.lines().map(str::trim);
        let lines = lines.take_while(|line| *line != "mod tests {");
        for line in lines.filter(|line| !line.starts_with("//")) {
            code.push_str(line);
            code.push('\n');
        }
    }
    code.replace("\\\n", "")
}

/// Returns the alerts whose annotation doesn't lead to an entry of their own with all its parts.
fn find_alerts_without_entry<'a>(runbook: &str, rules: &'a str) -> Vec<&'a str> {
    let mut missing = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let link = format!("docs/operating.md#{}\n", name.to_lowercase());
        let heading = format!("\n### `{name}`\n");
        let rest = runbook.split_once(&heading).map_or("", |(_, rest)| rest);
        let entry = rest.lines().take_while(|line| !line.starts_with('#'));
        let parts = entry.filter_map(|line| line.strip_prefix("- *")?.split(':').next());
        if !rule.contains(&link) || !parts.eq(PARTS) {
            missing.push(name);
        }
    }
    missing
}

/// Returns the words that the tables quote, but the library doesn't contain.
fn find_stale_quotes(runbook: &str) -> Vec<&str> {
    let library = read_library();
    let headings = [
        "The log says",
        "The line says",
        "The response says",
        "You see",
    ];
    headings
        .iter()
        .flat_map(|heading| table_rows(runbook, heading))
        .flat_map(|row| row[0].split('"').skip(1).step_by(2))
        .filter(|quote| !library.contains(quote))
        .collect()
}

#[test]
fn each_alert_leads_to_an_entry_with_the_same_five_parts() {
    let rules = read(RULES);
    assert_eq!(find_alerts_without_entry(RUNBOOK, &rules), [""; 0]);
    let without = RUNBOOK.replace("### `LockLost`", "### A lost lock");
    assert_eq!(find_alerts_without_entry(&without, &rules), ["LockLost"]);
    let short = RUNBOOK.replacen("- *Run:*", "-", 1);
    assert_eq!(find_alerts_without_entry(&short, &rules), ["LockCallsFail"]);
    let astray = rules.replace("#twoleaders", "#noleader");
    assert_eq!(find_alerts_without_entry(RUNBOOK, &astray), ["TwoLeaders"]);
}

#[test]
fn the_library_contains_the_words_that_the_tables_quote() {
    assert_eq!(find_stale_quotes(RUNBOOK), [""; 0]);
    let reworded = RUNBOOK.replace("possible deadlock", "likely deadlock");
    assert_eq!(find_stale_quotes(&reworded), ["likely deadlock"]);
}

#[test]
fn every_anchor_in_todays_alert_rules_exists() {
    let known = anchors(RUNBOOK);
    for rest in read(RULES).split("operating.md#").skip(1) {
        let anchor = rest.split(['.', '"', ' ', '\n']).next().unwrap();
        assert!(known.iter().any(|it| it == anchor), "{anchor}");
    }
}

#[test]
fn the_heading_that_the_warning_quotes_leads_to_the_steps_for_two_masters() {
    let heading = "The name leads to another master";
    assert!(read_library().contains(heading));
    let recovery = read("src/docs/recovery.md");
    assert!(recovery.contains(&format!("\n## {heading}\n")));
}
