//! Tokens grow, and a store that compares them loses no update.

use std::collections::{BTreeMap, HashMap};

use super::{Excuse, Verdict, bodies, forgotten, paused_before_it_began, stood_still};
use crate::chaos::evidence::{Body, Call, Evidence, StoreAccess};

/// R2: the store accepted no write from an old holder, lost no update, and refused no valid holder.
pub(super) fn no_stale_write(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R2 no stale write, no lost update").needs(50);
    verdict.checked = evidence.store.len();
    let calls: HashMap<&str, &Call> = evidence
        .calls
        .iter()
        .map(|call| (call.id.as_str(), call))
        .collect();
    let mut newest: BTreeMap<&str, u64> = BTreeMap::new();
    let mut value: BTreeMap<&str, u64> = BTreeMap::new();
    for access in &evidence.store {
        let StoreAccess {
            key, token, call, ..
        } = access;
        let newest = newest.entry(key).or_default();
        if !access.accepted {
            let excuse = for_a_refusal(evidence, calls.get(call.as_str()).copied());
            verdict.blame(excuse, || {
                format!("{key}: {call} (token {token}) was refused, and never lost its lock")
            });
            continue;
        }
        if *token < *newest {
            verdict.wrong.push(format!(
                "{key}: {call} was let in with token {token} after {newest}"
            ));
        }
        *newest = (*newest).max(*token);
        if access.write {
            let value = value.entry(key).or_default();
            if access.value != *value + 1 {
                verdict.wrong.push(format!(
                    "{key}: {call} (token {token}) wrote {} upon {value}",
                    access.value
                ));
            }
            *value = access.value;
        }
    }
    verdict.rest_is_unexcused()
}

/// Why the store may refuse this call: its function was stopped, its process was paused in a poll, or the server lost its lock.
fn for_a_refusal(evidence: &Evidence, call: Option<&Call>) -> Option<Excuse> {
    let (call, body) = (call?, call?.body.as_ref()?);
    if !body.ended {
        return Some(Excuse::Stopped);
    }
    if stood_still(evidence, call.worker, body.last_poll, body.last_sign) {
        return Some(Excuse::PausedPoll);
    }
    let is_forgotten = evidence.calls.iter().any(|other| {
        other.options.key == call.options.key
            && other.body.as_ref().is_some_and(|newer| {
                newer.token > body.token && forgotten(evidence, (call, body), newer)
            })
    });
    is_forgotten.then_some(Excuse::LostData)
}

/// R3: no token is used twice, and later functions have greater tokens. If the server lost a lock, its function may begin after the next
/// holder's until it notices, but its token is still smaller. The same is true if its process was paused just before it began.
pub(super) fn tokens_grow(evidence: &Evidence) -> Verdict {
    let mut verdict = Verdict::new("R3 tokens grow").needs(50);
    for (key, bodies) in bodies(evidence) {
        let mut last: Option<(&Call, &Body)> = None;
        for (call, body) in bodies {
            verdict.checked += 1;
            if let Some((before, newest)) = last
                && body.token <= newest.token
            {
                let shares = call.options.share.shares_with(before.options.share);
                let is_older = body.token < newest.token;
                // a function that shares the lock may have got it earlier, and started later
                if !(shares && is_older) {
                    let excuse = (forgotten(evidence, (call, body), newest)
                        .then_some(Excuse::LostData))
                    .or(paused_before_it_began(evidence, (call, body))
                        .then_some(Excuse::PausedPoll));
                    verdict.blame(excuse.filter(|_| is_older), || {
                        format!(
                            "{key}: {} began at {} with token {}, after {} with {}",
                            call.id, body.begin, body.token, before.id, newest.token
                        )
                    });
                }
                continue;
            }
            last = Some((call, body));
        }
    }
    verdict.rest_is_unexcused()
}
