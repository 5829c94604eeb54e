//! Functions of one key don't run at the same time, and not after their deadline.

use super::excuses::{Excuse, Stalls};
use super::{Verdict, bodies, forgotten, millis, paused_before_it_began};
use crate::chaos::LONG_POLL;
use crate::chaos::evidence::{Body, Call, Evidence};

/// Two functions that ran with one key at the same time.
#[derive(Clone, Copy, Debug)]
pub struct Overlap<'a> {
    /// The one that began first.
    pub first: (&'a Call, &'a Body),
    /// The one that began while it ran.
    pub second: (&'a Call, &'a Body),
    /// The first one was in the middle of a poll when the second one began, and began no other poll after that.
    pub within_a_poll: bool,
}

/// All overlaps, including those that a fault excuses.
#[must_use]
pub fn overlaps(evidence: &Evidence) -> Vec<Overlap<'_>> {
    overlaps_until(evidence, |body| body.last_sign)
}

/// The same if each function counts as running until `end`.
pub(super) fn overlaps_until(evidence: &Evidence, end: fn(&Body) -> u64) -> Vec<Overlap<'_>> {
    let mut found = Vec::new();
    for bodies in bodies(evidence).into_values() {
        let mut running: Vec<(&Call, &Body)> = Vec::new();
        for second in bodies {
            running.retain(|(_, body)| end(body) > second.1.begin);
            found.extend(
                conflicting(evidence, &running, second).map(|first| Overlap {
                    first,
                    second,
                    within_a_poll: first.1.last_poll <= second.1.begin,
                }),
            );
            running.push(second);
        }
    }
    found
}

/// The running functions that must not run when another one begins: all that don't share the lock with it, and of the others as many as
/// exceed the limit. Those whose locks the server may have lost come first, and then those with the oldest polls.
fn conflicting<'a>(
    evidence: &Evidence,
    running: &[(&'a Call, &'a Body)],
    second: (&'a Call, &'a Body),
) -> impl Iterator<Item = (&'a Call, &'a Body)> {
    let share = second.0.options.share;
    let (mut concurrent, apart): (Vec<_>, Vec<_>) =
        (running.iter()).partition(|(call, _)| call.options.share.shares_with(share));
    concurrent.sort_by_key(|first| (!is_forgotten(evidence, *first, second), first.1.last_poll));
    let over = (concurrent.len() + 1).saturating_sub(share.most());
    let too_many = concurrent.into_iter().take(over);
    apart.into_iter().chain(too_many)
}

/// Whether the server may have lost the first lock before it granted the second one.
fn is_forgotten(evidence: &Evidence, first: (&Call, &Body), second: (&Call, &Body)) -> bool {
    let (older, newer) = if first.1.token <= second.1.token {
        (first, second.1)
    } else {
        (second, first.1)
    };
    forgotten(evidence, older, newer)
}

/// R1: two functions with one key only run at the same time if they share the lock, or if the server lost the lock. If a process was
/// paused, its function may finish the poll that it was in, or make the one whose deadline it had just checked.
pub(super) fn one_body_at_a_time(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R1 one body at a time").needs(50);
    verdict.checked = bodies(evidence).values().map(Vec::len).sum();
    for overlap in overlaps(evidence) {
        let ((first, a), (second, b)) = (overlap.first, overlap.second);
        let in_its_poll = (overlap.within_a_poll || was_paused_before_its_last_poll(a, b))
            && stood_to_its_end(evidence, overlap.first, b.begin);
        let comes_late = b.token < a.token && paused_before_it_began(evidence, overlap.second);
        let excuse = (is_forgotten(evidence, overlap.first, overlap.second)
            .then_some(Excuse::LostData))
        .or((in_its_poll || comes_late).then_some(Excuse::PausedPoll));
        verdict.blame(excuse, || {
            format!(
                "{}: {} (token {}) began at {} while {} (token {}) ran, which went on for {} ms",
                first.options.key,
                second.id,
                b.token,
                b.begin,
                first.id,
                a.token,
                millis(a.last_sign - b.begin)
            )
        });
    }
    verdict.rest_is_unexcused()
}

/// Whether the older holder was paused between the deadline's check and its last poll. This is
/// narrower than R7's excuse, which would also pass several late polls, and a next holder that
/// starts during a valid lease.
fn was_paused_before_its_last_poll(older: &Body, next: &Body) -> bool {
    let [(at, late, lead)] = older.late[..] else {
        return false;
    };
    let deadline = at - late * 1_000;
    at == older.last_poll
        && late <= lead
        && older.token < next.token
        && older.timely_poll <= next.begin
        && deadline <= next.begin
}

/// Whether a function stood still from this moment to the end of its last poll, but for the time that a poll takes.
fn stood_to_its_end(evidence: &Evidence, (call, body): (&Call, &Body), from: u64) -> bool {
    let own = (evidence.stalls.iter()).filter(|stall| stall.worker == Some(call.worker));
    let stalls = Stalls::new(own);
    let stood = stalls.sum(from.saturating_sub(LONG_POLL), body.last_sign);
    body.stood_until == body.last_sign || stood >= body.last_sign - from
}

/// R7: no poll of a function begins after its deadline.
pub(super) fn no_poll_after_the_deadline(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R7 no poll after the deadline").needs(50);
    for call in &evidence.calls {
        let Some(body) = &call.body else { continue };
        verdict.checked += 1;
        for (at, late, lead) in &body.late {
            // the task's poll began in time, and its thread stood still between the lock's reading of the clock and the journal's
            verdict.blame((late <= lead).then_some(Excuse::PausedPoll), || {
                let (key, id) = (&call.options.key, &call.id);
                format!("{key}: a poll of {id} began at {at}, {late} us after the deadline")
            });
        }
    }
    verdict.rest_is_unexcused()
}
