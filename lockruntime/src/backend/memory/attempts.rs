//! What calls with `once` leave in memory: results, and the [marks](crate::backend#marks) of attempts that haven't ended.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::backend::export::{Content, Entry};
use crate::backend::{AcquireRequest, Listing, MarkLabel, Replaced, Replacement, StoredResult};
use crate::os::clock::Moment;
use crate::token::OwnerToken;

/// How many marks a lock has at most, as on a server.
const MOST_MARKS: usize = 64;
/// Fewer locks than this aren't worth a search for expired ones.
const LEAST_LOCKS: usize = 64;

#[derive(Default)]
pub(super) struct AllAttempts {
    by_record: HashMap<Arc<str>, Attempts>,
    /// At this number of locks, those that have nothing left are removed.
    most: usize,
}

/// The result and the marks of one lock.
#[derive(Default)]
pub(super) struct Attempts {
    result: Option<Kept>,
    marks: Vec<Mark>,
}

struct Kept {
    text: Arc<[u8]>,
    until: Moment,
    /// The calls that waited when the result was stored. They get it even after its end.
    waiters: Option<Waiters>,
}

/// The tickets in a queue: their last arrival number, and until when any of them counts as alive.
#[derive(Clone, Copy)]
pub(super) struct Waiters {
    pub(super) last: u64,
    pub(super) until: Moment,
}

struct Mark {
    /// `None` if the attempt is known to be over.
    ticket: Option<OwnerToken>,
    until: Moment,
    label: MarkLabel,
}

impl Mark {
    fn is_running(&self, holder: Option<OwnerToken>) -> bool {
        self.ticket.is_some() && self.ticket == holder
    }
}

impl AllAttempts {
    /// The attempts of one lock, without what has expired.
    pub(super) fn of(&mut self, record: &Arc<str>, now: Moment) -> &mut Attempts {
        if self.by_record.len() >= self.most {
            self.by_record.retain(|_, attempts| attempts.expire(now));
            self.most = 2 * self.by_record.len() + LEAST_LOCKS;
        }
        let attempts = self.by_record.entry(Arc::clone(record)).or_default();
        attempts.expire(now);
        attempts
    }

    pub(super) fn result_for(&self, request: &AcquireRequest, now: Moment) -> Option<Arc<[u8]>> {
        let kept = self.by_record.get(&request.record)?.result.as_ref()?;
        let waited = (kept.waiters.zip(request.waited_as))
            .is_some_and(|(waiters, number)| number <= waiters.last && waiters.until > now);
        (kept.until > now || waited).then(|| Arc::clone(&kept.text))
    }

    pub(super) fn result_left(&self, record: &str, now: Moment) -> Option<Duration> {
        let until = self.by_record.get(record)?.result.as_ref()?.until;
        (until > now).then(|| until.since(now))
    }

    /// The result, or else the marks.
    pub(super) fn read(
        &self,
        record: &str,
        holder: Option<OwnerToken>,
        now: Moment,
    ) -> Option<Entry> {
        let attempts = self.by_record.get(record)?;
        if let Some(kept) = attempts.result.as_ref().filter(|kept| kept.until > now) {
            return Some(Entry::of_result(record, Arc::clone(&kept.text), kept.until));
        }
        let living = || attempts.marks.iter().filter(|mark| mark.until > now);
        Some(Entry {
            key: record.to_owned(),
            content: Content::Mark,
            label: MarkLabel {
                header: living().find_map(|mark| mark.label.header.clone()),
                started: self.newest_start(record, now),
            },
            is_running: self.is_running(record, holder),
            ends: living().map(|mark| mark.until).max()?,
        })
    }

    pub(super) fn list_results(&self, listing: &Listing, now: Moment) -> Vec<Entry> {
        let read = |(record, attempts): (&Arc<str>, &Attempts)| {
            let kept = attempts.result.as_ref().filter(|kept| kept.until > now)?;
            let key = listing.key_of(record)?;
            Some(Entry::of_result(key, Arc::clone(&kept.text), kept.until))
        };
        self.by_record.iter().filter_map(read).collect()
    }

    pub(super) fn replace(
        &mut self,
        record: &str,
        replacement: Replacement,
        now: Moment,
    ) -> Replaced {
        let attempts = self.by_record.get_mut(record);
        match attempts.and_then(|attempts| attempts.result.as_mut()) {
            Some(kept) if kept.until <= now => Replaced::Missing,
            Some(kept) if kept.text == replacement.old => {
                kept.text = replacement.new;
                Replaced::Done
            }
            Some(kept) => Replaced::Kept(Arc::clone(&kept.text)),
            None => Replaced::Missing,
        }
    }

    pub(super) fn mark_left(
        &self,
        record: &str,
        holder: Option<OwnerToken>,
        now: Moment,
    ) -> Option<Duration> {
        let marks = self.by_record.get(record)?.marks.iter();
        let until = marks
            .filter(|mark| !mark.is_running(holder))
            .map(|mark| mark.until)
            .max()?;
        (until > now).then(|| until.since(now))
    }

    /// When the newest attempt with a mark started. The marks must not be those of a running one.
    pub(super) fn newest_start(&self, record: &str, now: Moment) -> Option<SystemTime> {
        let marks = self.by_record.get(record)?.marks.iter();
        let living = marks.filter(|mark| mark.until > now);
        living.filter_map(|mark| mark.label.started).max()
    }

    /// The locks that have a mark, which may have expired.
    pub(super) fn marked(&self) -> impl Iterator<Item = &str> {
        let all = self.by_record.iter();
        all.filter(|(_, attempts)| !attempts.marks.is_empty())
            .map(|(record, _)| &**record)
    }

    pub(super) fn is_running(&self, record: &str, holder: Option<OwnerToken>) -> bool {
        let attempts = self.by_record.get(record);
        attempts.is_some_and(|attempts| attempts.marks.iter().any(|mark| mark.is_running(holder)))
    }

    pub(super) fn forget(&mut self, record: &str, holder: Option<OwnerToken>) {
        if let Some(attempts) = self.by_record.get_mut(record) {
            attempts.result = None;
            attempts.marks.retain(|mark| mark.is_running(holder));
        }
    }
}

impl Attempts {
    /// Removes what has expired. Returns whether anything is left.
    fn expire(&mut self, now: Moment) -> bool {
        self.marks.retain(|mark| mark.until > now);
        let is_needed = |kept: &Kept| {
            kept.until > now || kept.waiters.is_some_and(|waiters| waiters.until > now)
        };
        self.result = self.result.take().filter(is_needed);
        self.result.is_some() || !self.marks.is_empty()
    }

    /// Deletes the result, and leaves the marks.
    pub(super) fn clear_result(&mut self) {
        self.result = None;
    }

    /// Stores a result, unless there is one.
    pub(super) fn store(&mut self, result: &StoredResult, waiters: Option<Waiters>, now: Moment) {
        if self.result.as_ref().is_none_or(|kept| kept.until <= now) {
            self.result = Some(Kept {
                text: Arc::clone(&result.text),
                until: now + result.keep,
                waiters,
            });
        }
    }

    /// Sets the mark of the holder. Returns whether there are others, and their header.
    pub(super) fn mark(
        &mut self,
        ticket: OwnerToken,
        until: Moment,
        mut label: MarkLabel,
    ) -> (bool, Option<Arc<[u8]>>) {
        self.unmark(ticket);
        self.marks.sort_by_key(|mark| mark.until);
        let has_others = !self.marks.is_empty();
        let found = self.marks.iter().find_map(|mark| mark.label.header.clone());
        if has_others {
            label.header.clone_from(&found);
        }
        if self.marks.len() >= MOST_MARKS {
            self.marks.remove(0);
        }
        let ticket = Some(ticket);
        self.marks.push(Mark {
            ticket,
            until,
            label,
        });
        (has_others, found)
    }

    pub(super) fn has_mark(&self, ticket: OwnerToken) -> bool {
        self.marks.iter().any(|mark| mark.ticket == Some(ticket))
    }

    pub(super) fn unmark(&mut self, ticket: OwnerToken) {
        self.marks.retain(|mark| mark.ticket != Some(ticket));
    }

    pub(super) fn clear_marks(&mut self) {
        self.marks.clear();
    }

    /// The holder's attempt was interrupted.
    pub(super) fn interrupt(
        &mut self,
        ticket: OwnerToken,
        waiters: Option<Waiters>,
        label: &MarkLabel,
    ) {
        let own = self.marks.iter().find(|mark| mark.ticket == Some(ticket));
        let until = (own.map(|mark| mark.until)).max(waiters.map(|waiters| waiters.until));
        self.unmark(ticket);
        self.marks.extend(until.map(|until| Mark {
            ticket: None,
            until,
            label: label.clone(),
        }));
    }
}
