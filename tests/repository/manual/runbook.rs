//! Checks that an alert or a log line leads to its steps in the runbook.

use std::fs;

use super::{anchors, code_spans, files_in, in_crate, links, read, table_rows};

const RUNBOOK: &str = include_str!("../../../lockruntime/src/docs/operating.md");
const RULES: &str = "../examples/ops/prometheus-alerts.yml";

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

/// Returns the alerts that the index lacks, or sends elsewhere than their own annotation does.
fn find_unlisted_alerts<'a>(runbook: &str, rules: &'a str) -> Vec<&'a str> {
    let index = table_rows(runbook, "You see");
    let mut unlisted = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let (_, rest) = rule.split_once("docs/operating.md").unwrap();
        let anchor = rest.lines().next().unwrap();
        let row = index
            .iter()
            .find(|row| code_spans(row[0]).any(|it| it == name));
        if row.is_none_or(|row| links(row[1]) != [anchor]) {
            unlisted.push(name);
        }
    }
    unlisted
}

/// Returns the words that the index quotes, but the library doesn't contain.
fn find_stale_quotes(runbook: &str) -> Vec<&str> {
    let library = read_library();
    let index = table_rows(runbook, "You see");
    let quotes = index
        .iter()
        .flat_map(|row| row[0].split('"').skip(1).step_by(2));
    quotes.filter(|quote| !library.contains(quote)).collect()
}

#[test]
fn the_index_leads_each_alert_to_its_steps() {
    let rules = read(RULES);
    assert_eq!(find_unlisted_alerts(RUNBOOK, &rules), [""; 0]);
    let without = RUNBOOK.replacen("`LockLost`, ", "", 1);
    assert_eq!(find_unlisted_alerts(&without, &rules), ["LockLost"]);
    let elsewhere = RUNBOOK.replacen("(#two-instances-lead)", "(#the-backend-is-slow)", 1);
    assert_eq!(find_unlisted_alerts(&elsewhere, &rules), ["TwoLeaders"]);
}

#[test]
fn the_library_contains_the_words_that_the_index_quotes() {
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
