//! The calls that wait behind one hold, in the order of their arrival.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{swap, take};

use super::Key;
use crate::token::OwnerToken;

/// A number that grows with each call that asks for its turn.
pub(super) type Arrival = u64;

/// A call's direct caller, and those of its keys that it has waited for.
type Needs = (Option<OwnerToken>, BTreeSet<Key>);

/// Waiters with the same needs. If one of those keys blocks the first, it blocks all, so they
/// move together. Otherwise each handoff could visit every transfer between two busy accounts.
pub(super) struct Group {
    needs: Needs,
    waiters: BTreeMap<Arrival, OwnerToken>,
}

impl Group {
    pub(super) fn new(needs: Needs, arrival: Arrival, waiter: OwnerToken) -> Self {
        let waiters = BTreeMap::from([(arrival, waiter)]);
        Self { needs, waiters }
    }

    pub(super) fn first(&self) -> OwnerToken {
        *self
            .waiters
            .values()
            .next()
            .expect("a queue drops empty groups")
    }

    /// Takes out the waiters that are known to need `key`, which blocks the first one.
    pub(super) fn take_blocked_by(&mut self, key: &Key) -> Self {
        let (caller, mut keys) = self.needs.clone();
        let waiters = if keys.insert(key.clone()) {
            self.waiters.pop_first().into_iter().collect()
        } else {
            take(&mut self.waiters)
        };
        Self {
            needs: (caller, keys),
            waiters,
        }
    }

    pub(super) fn remove_first(&mut self) {
        self.waiters.pop_first();
    }
}

#[derive(Default)]
pub(super) struct Queue {
    /// By the arrival of their first waiter.
    groups: BTreeMap<Arrival, Group>,
    places: BTreeMap<Needs, Arrival>,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(super) fn first_arrival(&self) -> Option<Arrival> {
        self.groups.keys().next().copied()
    }

    pub(super) fn pop(&mut self) -> Option<Group> {
        let (_, group) = self.groups.pop_first()?;
        self.places.remove(&group.needs);
        Some(group)
    }

    pub(super) fn insert(&mut self, mut group: Group) {
        let place = self.places.get(&group.needs);
        if let Some(mut other) = place.and_then(|place| self.groups.remove(place)) {
            // Moving the larger side would make a batch quadratic, here and in `merge`.
            if other.waiters.len() > group.waiters.len() {
                swap(&mut group, &mut other);
            }
            group.waiters.extend(other.waiters);
        }
        if let Some(&first) = group.waiters.keys().next() {
            self.places.insert(group.needs.clone(), first);
            self.groups.insert(first, group);
        }
    }

    pub(super) fn merge(&mut self, mut other: Self) {
        if other.groups.len() > self.groups.len() {
            swap(self, &mut other);
        }
        for group in other.groups.into_values() {
            self.insert(group);
        }
    }
}
