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
    pub(crate) connections: Connections,
}

/// The workers' connections on the server.
#[derive(Clone, Copy, Default)]
pub(crate) struct Connections {
    /// The largest sample.
    pub(crate) most: u32,
    /// What their pools and managers may have.
    pub(crate) allowed: u32,
}

#[derive(Default)]
pub(crate) struct Verdict {
    payments: u64,
    rows: usize,
    under_faults: usize,
    replies: usize,
    errors: BTreeMap<String, usize>,
    evictions: usize,
    dropped: usize,
    connections: Connections,
    /// The errors that weren't retryable.
    refusals: Vec<String>,
    missing: usize,
    doubles: usize,
    /// Payments with a reply that isn't in the ledger.
    lost: usize,
    /// Payments with different replies, or with none.
    wrong_replies: usize,
}

impl Evidence {
    pub(crate) fn judge(self) -> Verdict {
        let mut verdict = Verdict {
            payments: self.last + 1,
            rows: self.ledger.len(),
            under_faults: self.under_faults,
            connections: self.connections,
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
                Line::Refused(text) => verdict.refusals.push(text),
                Line::Dropped => verdict.dropped += 1,
                Line::Evicted => verdict.evictions += 1,
            }
        }
        for (rows, replies) in all.values() {
            verdict.missing += usize::from(rows.is_empty());
            verdict.doubles += usize::from(rows.len() > 1);
            verdict.lost += usize::from(replies.iter().any(|reply| !rows.contains(reply)));
            verdict.wrong_replies += usize::from(replies.len() != 1);
        }
        verdict
    }
}

impl Verdict {
    pub(crate) fn holds(&self) -> bool {
        // the server counts a connection that a pool has replaced until it notices the end
        let Connections { most, allowed } = self.connections;
        self.missing + self.doubles + self.lost + self.wrong_replies + self.refusals.len() == 0
            && (1..=2 * allowed).contains(&most)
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
            dropped,
            connections: Connections { most, allowed },
            refusals,
            missing,
            doubles,
            lost,
            wrong_replies,
        } = self;
        write!(
            f,
            "calls: {replies} successful replies, errors {errors:?}, {dropped} dropped, {evictions} evictions\n\
             ledger: {rows} rows for {payments} payments, {under_faults} of them written under faults\n\
             missing: {missing}\npaid more than once: {doubles}\nconfirmed and lost: {lost}\nwith different replies: {wrong_replies}\n\
             most connections: {most}; pools and managers may have {allowed}, and the server twice that\n\
             errors that forbid a retry: {}",
            refusals.len()
        )?;
        let first = refusals.first();
        first.map_or(Ok(()), |text| write!(f, ", such as: {text}"))
    }
}
