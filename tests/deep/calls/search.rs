//! Judges the programs of many seeds, and reports the first that breaks a rule.

use std::collections::BTreeMap;
use std::io::Write;

use crate::generator::generate;
use crate::history::History;
use crate::interpreter::run;
use crate::program::Step;
use crate::rules::{Breach, EXCEPTIONS, RULES, judge};
use crate::shrink::shrink;

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) programs: u64,
    calls: usize,
    /// For each rule, the programs that it applied to. For each exception, those that needed it.
    uses: BTreeMap<&'static str, u64>,
}

pub(crate) fn search(seeds: impl Iterator<Item = u64>) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let program = generate(seed);
        let history = run(&program);
        let verdict = judge(&history);
        if let Some(breach) = verdict.breaches.first() {
            panic!("{}", explain(seed, program, history, *breach));
        }
        tally.programs += 1;
        tally.calls += history.calls.len();
        for name in verdict.used {
            *tally.uses.entry(name).or_default() += 1;
        }
    }
    tally.print();
    tally
}

fn explain(seed: u64, program: Step, history: History, breach: Breach) -> String {
    let rule = breach.rule;
    let find_breach = |program: &Step| {
        let history = run(program);
        let mut breaches = judge(&history).breaches.into_iter();
        Some((
            history,
            breaches.find(|other| other.rule.name == rule.name)?,
        ))
    };
    let (program, (history, breach)) = shrink((program, (history, breach)), find_breach);
    let culprit = breach
        .step
        .map_or("the program".to_owned(), |id| format!("#{id}"));
    format!(
        "With seed {seed}, {culprit} breaks the rule that {}.\n{} says: \"{}\"\n\n{program}\n{history}",
        rule.name, rule.page, rule.quote
    )
}

impl Tally {
    /// Fails if a rule judges nothing, or an exception has become a common way around one.
    pub(crate) fn assert_shares(&self) {
        for rule in RULES.into_iter().flatten() {
            assert!(
                self.percent(rule.name) > 0.0,
                "no program checks that {}",
                rule.name
            );
        }
        for exception in EXCEPTIONS {
            let name = exception.limit.name;
            let percent = self.percent(name);
            let ceiling = exception.most_percent;
            assert!(
                percent <= ceiling,
                "{percent}% of programs need the exception for {name}, but only {ceiling}% may"
            );
        }
    }

    fn percent(&self, name: &str) -> f64 {
        100.0 * self.uses.get(name).copied().unwrap_or(0) as f64 / self.programs as f64
    }

    /// Unlike `eprintln!`, this also shows when the test passes.
    fn print(&self) {
        let mut text = format!(
            "calls: {} programs with {} calls\n",
            self.programs, self.calls
        );
        for exception in EXCEPTIONS {
            let name = exception.limit.name;
            text += &format!(
                "{:>9.4}% needed the exception for {name}\n",
                self.percent(name)
            );
        }
        std::io::stderr().write_all(text.as_bytes()).unwrap();
    }
}
