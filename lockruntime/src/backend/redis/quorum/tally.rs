//! Counts the replies of one round, without I/O.

use std::time::Duration;

use crate::backend::{BackendError, BackendErrorKind};

/// The replies of one round so far.
pub(super) struct Tally {
    nodes: usize,
    yes: Vec<usize>,
    /// Each node that refused, and the time after which it may accept.
    no: Vec<(usize, Duration)>,
    failed: Vec<(usize, BackendError)>,
}

/// The result so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority accepted.
    Won,
    /// A majority can no longer accept, and it is clear whether a majority can be reached.
    Failed,
    /// More replies are needed.
    Open,
}

/// The size of a majority.
pub(super) fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}

impl Tally {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            nodes,
            yes: Vec::new(),
            no: Vec::new(),
            failed: Vec::new(),
        }
    }

    /// Call this before you count a late reply, which replaces its node's timeout.
    pub(super) fn forget_failure(&mut self, node: usize) {
        self.failed.retain(|(failed, _)| *failed != node);
    }

    pub(super) fn yes(&mut self, node: usize) {
        self.yes.push(node);
    }

    pub(super) fn no(&mut self, node: usize, left: Duration) {
        self.no.push((node, left));
    }

    pub(super) fn failed(&mut self, node: usize, error: BackendError) {
        self.failed.push((node, error));
    }

    /// Counts every reply as a yes, and returns it unless it is an error.
    pub(super) fn count<T>(&mut self, node: usize, reply: Result<T, BackendError>) -> Option<T> {
        let reply = reply.map_err(|error| self.failed(node, error)).ok()?;
        self.yes(node);
        Some(reply)
    }

    pub(super) fn verdict(&self) -> Verdict {
        let most = self.nodes - self.failed.len();
        if self.yes.len() >= majority(self.nodes) {
            Verdict::Won
        } else if most - self.no.len() >= majority(self.nodes) {
            Verdict::Open
        } else if !self.is_quorate() && most >= majority(self.nodes) {
            // the other replies decide whether this is a refusal or an error
            Verdict::Open
        } else {
            Verdict::Failed
        }
    }

    /// The number of nodes that haven't replied yet.
    pub(super) fn outstanding(&self) -> usize {
        self.nodes - self.answers() - self.failed.len()
    }

    /// The number of nodes that accepted or refused.
    pub(super) fn answers(&self) -> usize {
        self.yes.len() + self.no.len()
    }

    /// The number of nodes that accepted.
    pub(super) fn votes(&self) -> usize {
        self.yes.len()
    }

    /// The number of nodes that refused.
    pub(super) fn refusals(&self) -> usize {
        self.no.len()
    }

    pub(super) fn has_accepted(&self, node: usize) -> bool {
        self.yes.contains(&node)
    }

    pub(super) fn has_refused(&self, node: usize) -> bool {
        self.no.iter().any(|(refused, _)| *refused == node)
    }

    /// The nodes that failed.
    pub(super) fn failures(&self) -> impl Iterator<Item = usize> + '_ {
        self.failed.iter().map(|(node, _)| *node)
    }

    /// Whether any node accepted or refused.
    pub(super) fn has_answers(&self) -> bool {
        !self.yes.is_empty() || !self.no.is_empty()
    }

    /// Whether a majority replied. If not, missing nodes are the reason for a failure.
    pub(super) fn is_quorate(&self) -> bool {
        self.answers() >= majority(self.nodes)
    }

    /// The time after which a majority may accept, if nothing else happens.
    pub(super) fn free_in(&self) -> Option<Duration> {
        let mut left: Vec<_> = self.yes.iter().map(|_| Duration::ZERO).collect();
        left.extend(self.no.iter().map(|(_, left)| *left));
        left.sort_unstable();
        left.get(majority(self.nodes) - 1).copied()
    }

    /// The error if too few nodes replied, with the missing nodes and the reasons. `slow_lookup` may
    /// explain a node that hasn't replied.
    pub(super) fn no_quorum<'a>(
        &self,
        name: impl Fn(usize) -> &'a str,
        slow_lookup: Option<&BackendError>,
    ) -> BackendError {
        let describe = |show: fn(&BackendError) -> String| {
            let failed = self.failed.iter();
            let mut why: Vec<_> = failed
                .map(|(node, error)| format!("{}: {}", name(*node), show(error)))
                .collect();
            // nodes without a result haven't replied yet
            if self.outstanding() > 0 {
                why.push(format!("{} had not replied yet", self.outstanding()));
                why.extend(slow_lookup.map(show));
            }
            format!(
                "{} of {} nodes replied, but {} are required ({})",
                self.answers(),
                self.nodes,
                majority(self.nodes),
                why.join("; ")
            )
        };
        // if all these nodes report the same lasting error, it is the error of the call; so is a wrong address
        let lasts =
            |kind: BackendErrorKind| !kind.is_transient() || kind == BackendErrorKind::Unreachable;
        let kind = match &self.failed[..] {
            [(_, first), rest @ ..]
                if !self.has_answers()
                    && self.failed.len() >= majority(self.nodes)
                    && lasts(first.kind())
                    && rest.iter().all(|(_, error)| error.kind() == first.kind()) =>
            {
                first.kind()
            }
            _ => BackendErrorKind::NoQuorum,
        };
        BackendError::new(kind, describe(BackendError::to_string))
            .with_keyless_message(describe(|error| error.without_key().to_string()))
            .with_failed_nodes(self.failures().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn silent() -> BackendError {
        BackendError::new(BackendErrorKind::Timeout, "no reply")
    }

    #[test]
    fn a_majority_decides_without_the_rest() {
        let mut tally = Tally::new(5);
        tally.yes(0);
        tally.yes(3);
        tally.failed(1, silent());
        assert_eq!(tally.verdict(), Verdict::Open);
        tally.yes(4);
        assert_eq!(tally.verdict(), Verdict::Won);
    }

    #[test]
    fn it_fails_as_soon_as_no_majority_is_left() {
        let mut tally = Tally::new(5);
        tally.no(1, MS * 30);
        tally.no(2, MS * 10);
        tally.yes(0);
        assert_eq!(tally.verdict(), Verdict::Open);
        tally.no(3, MS * 20);
        assert_eq!(tally.verdict(), Verdict::Failed);
        assert!(tally.is_quorate());
        assert_eq!(
            tally.free_in(),
            Some(MS * 20),
            "0, 10 and 20 ms are three of five"
        );
    }

    #[test]
    fn two_contenders_that_split_four_of_five_leave_one_that_decides() {
        let mut tally = Tally::new(5);
        tally.yes(0);
        tally.yes(1);
        tally.no(2, MS);
        tally.no(3, MS);
        assert_eq!(tally.verdict(), Verdict::Open);
        tally.no(4, MS);
        assert_eq!(tally.verdict(), Verdict::Failed);
    }

    /// Two refusals and a dead node aren't enough for a result. With one more reply the request is refused; without one, there is no
    /// quorum.
    #[test]
    fn a_refusal_takes_a_majority_of_replies() {
        let mut tally = Tally::new(5);
        tally.no(0, MS);
        tally.failed(4, silent());
        tally.no(2, MS);
        assert_eq!(tally.verdict(), Verdict::Open);
        tally.yes(1);
        assert_eq!(tally.verdict(), Verdict::Failed);
        assert!(tally.is_quorate());
        let mut tally = Tally::new(5);
        tally.no(0, MS);
        tally.failed(2, silent());
        tally.failed(3, silent());
        assert_eq!(tally.verdict(), Verdict::Open);
        tally.failed(4, silent());
        assert_eq!(tally.verdict(), Verdict::Failed);
        assert!(!tally.is_quorate());
    }

    #[test]
    fn too_few_replies_name_who_is_missing_and_why() {
        let mut tally = Tally::new(3);
        tally.yes(0);
        tally.failed(1, silent());
        let error = tally.no_quorum(|node| ["a:1", "b:2", "c:3"][node], None);
        assert_eq!(error.kind(), BackendErrorKind::NoQuorum);
        assert!(!tally.is_quorate());
        assert_eq!(
            error.to_string(),
            "1 of 3 nodes replied, but 2 are required (b:2: no reply; 1 had not replied yet)"
        );
    }
}
