//! The server's side of `once`: one function for each script in `scripts/once`. The queue isn't here; a handoff may go to any ticket.

use std::collections::BTreeSet;

use super::Rules;
use crate::server::Ticket;

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Acquired {
    Done,
    Busy,
    Held { found_mark: bool },
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Succeeded,
    Failed,
    Interrupted,
}

#[derive(Clone, Debug, Default, Hash, PartialEq, Eq)]
pub(super) struct Server {
    pub(super) owner: Option<Ticket>,
    pub(super) has_result: bool,
    /// Each mark's ticket, and whether its attempt is known to be over.
    pub(super) marks: BTreeSet<(Ticket, bool)>,
}

impl Server {
    pub(super) fn acquire(&mut self, rules: &Rules, me: Ticket) -> Acquired {
        if self.has_result && rules.acquire_finds_the_result {
            return Acquired::Done;
        }
        if *self.owner.get_or_insert(me) != me {
            return Acquired::Busy;
        }
        self.marks.insert((me, false));
        let found_mark = self.marks.len() > 1;
        Acquired::Held { found_mark }
    }

    pub(super) fn release(&mut self, rules: &Rules, me: Ticket, end: End) {
        let (holds, is_free) = (self.owner == Some(me), self.owner.is_none());
        let has_mark = self.marks.contains(&(me, false));
        match end {
            End::Failed => self.unmark(rules, me),
            End::Succeeded if holds || has_mark && is_free => self.marks.clear(),
            End::Succeeded => drop(self.marks.remove(&(me, false))),
            End::Interrupted if holds && has_mark => {
                self.marks.remove(&(me, false));
                self.marks.insert((me, true));
            }
            End::Interrupted => {}
        }
        let stores = holds || is_free || has_mark && rules.a_mark_admits_a_late_result;
        self.has_result |= end == End::Succeeded && stores;
        self.owner.take_if(|owner| *owner == me);
    }

    pub(super) fn withdraw(&mut self, rules: &Rules, me: Ticket, unmarks: bool) {
        if unmarks {
            self.unmark(rules, me);
        }
        self.owner.take_if(|owner| *owner == me);
    }

    /// An operator deletes the result, and the marks of all attempts that aren't running.
    pub(super) fn forget(&mut self) {
        self.has_result = false;
        self.marks
            .retain(|(ticket, over)| self.owner == Some(*ticket) && !over);
    }

    fn unmark(&mut self, rules: &Rules, me: Ticket) {
        (self.marks).retain(|mark| *mark != (me, false) && rules.an_error_removes_only_its_own);
    }
}
