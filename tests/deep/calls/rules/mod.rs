//! Judges a history by the manual. Each file has the rules of one subject, except for `facts.rs`
//! and `leases.rs`, which answer their questions about a history, and `exceptions.rs`, which lists
//! their limits.

mod exceptions;
mod exclusion;
mod facts;
mod leases;
mod log;
mod marks;
mod outcomes;
mod results;
mod shutdown;
mod time;

use std::collections::BTreeSet;

use crate::history::{Call, History};
pub(crate) use exceptions::EXCEPTIONS;
use exceptions::Exception;

pub(crate) const RULES: [&[Statement]; 7] = [
    exclusion::RULES,
    results::RULES,
    marks::RULES,
    outcomes::RULES,
    time::RULES,
    shutdown::RULES,
    log::RULES,
];

/// A promise or a limit of the manual.
#[derive(Clone, Copy)]
pub(crate) struct Statement {
    pub(crate) name: &'static str,
    /// The path from `lockruntime/src/docs`.
    pub(crate) page: &'static str,
    /// Words by which you find the statement on that page.
    pub(crate) quote: &'static str,
}

/// Defines a constant for each rule of a file, and `RULES`, which lists them.
macro_rules! rules {
    ($($constant:ident: $name:literal, $page:literal says $quote:literal;)*) => {
        $(const $constant: super::Statement = super::Statement {
            name: $name,
            page: $page,
            quote: $quote,
        };)*
        pub(super) const RULES: &[super::Statement] = &[$($constant),*];
    };
}
use rules;

#[derive(Clone, Copy)]
pub(crate) struct Breach {
    pub(crate) rule: Statement,
    pub(crate) step: Option<usize>,
}

#[derive(Default)]
pub(crate) struct Verdict {
    pub(crate) breaches: Vec<Breach>,
    /// The names of the rules that applied, and of the exceptions that were needed.
    pub(crate) used: BTreeSet<&'static str>,
}

pub(crate) fn judge(history: &History) -> Verdict {
    let mut verdict = Verdict::default();
    exclusion::check(history, &mut verdict);
    results::check(history, &mut verdict);
    marks::check(history, &mut verdict);
    outcomes::check(history, &mut verdict);
    time::check(history, &mut verdict);
    shutdown::check(history, &mut verdict);
    log::check(history, &mut verdict);
    verdict
}

impl Verdict {
    fn require<'a>(&mut self, rule: Statement, call: impl Into<Option<&'a Call>>, holds: bool) {
        self.used.insert(rule.name);
        if !holds {
            let step = call.into().map(|call| call.step);
            self.breaches.push(Breach { rule, step });
        }
    }

    /// Returns `applies`, and counts the exception if it does. Only call this once the rule has
    /// failed, as in `holds || verdict.excuse(…)`.
    fn excuse(&mut self, exception: Exception, applies: bool) -> bool {
        if applies {
            self.used.insert(exception.limit.name);
        }
        applies
    }
}

#[test]
fn each_rule_and_exception_is_in_the_manual() {
    let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../lockruntime/src/docs");
    let limits = EXCEPTIONS.iter().map(|exception| &exception.limit);
    let mut missing = Vec::new();
    for statement in RULES.into_iter().flatten().chain(limits) {
        let page = std::fs::read_to_string(format!("{docs}/{}", statement.page)).unwrap();
        let words: Vec<_> = page.split_whitespace().collect();
        if !words.join(" ").contains(statement.quote) {
            missing.push((statement.page, statement.quote));
        }
    }
    assert!(
        missing.is_empty(),
        "update the rules that quote {missing:#?}"
    );
}
