//! Compares the ledger with the replies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::worker::Line;

/// What a run leaves.
pub(crate) struct Evidence {
    /// The payments are those from 0 to this one.
    pub(crate) last: u64,
    /// How many rows the ledger had when the faults ended.
    pub(crate) under_faults: usize,
    /// Payments and their receipts.
    pub(crate) ledger: Vec<(i64, i64)>,
    pub(crate) lines: Vec<Line>,
}

#[derive(Default)]
pub(crate) struct Verdict {
    payments: u64,
    rows: usize,
    under_faults: usize,
    replies: usize,
    errors: BTreeMap<String, usize>,
    evictions: usize,
    missing: usize,
    doubles: usize,
    /// Payments with different replies, or with a reply that isn't in the ledger.
    wrong_replies: usize,
}

impl Evidence {
    pub(crate) fn judge(self) -> Verdict {
        let mut verdict = Verdict {
            payments: self.last + 1,
            rows: self.ledger.len(),
            under_faults: self.under_faults,
            ..Verdict::default()
        };
        // for each payment: its receipts in the ledger, and those in replies
        let mut all = BTreeMap::<u64, (Vec<i64>, BTreeSet<i64>)>::new();
        all.extend((0..=self.last).map(|id| (id, Default::default())));
        for (id, receipt) in self.ledger {
            all.entry(id.unsigned_abs()).or_default().0.push(receipt);
        }
        for line in self.lines {
            match line {
                Line::Paid { id, receipt } => {
                    verdict.replies += 1;
                    all.entry(id).or_default().1.insert(receipt);
                }
                Line::Failed(kind) => *verdict.errors.entry(kind).or_default() += 1,
                Line::Evicted => verdict.evictions += 1,
            }
        }
        for (rows, replies) in all.values() {
            verdict.missing += usize::from(rows.is_empty());
            verdict.doubles += usize::from(rows.len() > 1);
            let is_right = replies.len() == 1 && replies.iter().all(|reply| rows.contains(reply));
            verdict.wrong_replies += usize::from(!is_right);
        }
        verdict
    }
}

impl Verdict {
    pub(crate) fn holds(&self) -> bool {
        self.missing + self.doubles + self.wrong_replies == 0
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            payments,
            rows,
            under_faults,
            replies,
            errors,
            evictions,
            missing,
            doubles,
            wrong_replies,
        } = self;
        write!(
            f,
            "calls: {replies} successful replies, errors {errors:?}, {evictions} evictions\n\
             ledger: {rows} rows for {payments} payments, {under_faults} of them written under faults\n\
             missing: {missing}\npaid more than once: {doubles}\nwith wrong or different replies: {wrong_replies}"
        )
    }
}
