//! Measures how long each slot's standby has been away, from the looks of this process. It reads no
//! clock and sends nothing.
//!
//! The server's own date isn't enough. PostgreSQL has none before version 17, and later versions
//! reset it at each attempt to connect, which a diverged standby repeats forever.
//!
//! 1. **An absence starts at the first look that finds the slot unused.**
//! 2. **It ends when the standby has caught up**: its position has moved, and lies between the
//!    primary's at the last look that found the slot unused, and the primary's now. That also shows
//!    a return between two looks, so a process that was idle trusts no old absence. A standby that
//!    always lags gets there too, because that goal stands still while it is connected.
//! 3. **It also ends when the standby confirms a mark**, whose position may be an earlier one.
//! 4. **It only holds for one server**, so another primary, or a restart, starts all absences anew.

use super::look::{Look, Receiver};
use crate::backend::postgres::grants::ServerId;
use crate::os::clock::Moment;

#[derive(Default)]
pub(super) struct Absences(Vec<Absence>);

struct Absence {
    server: ServerId,
    slot: Option<String>,
    since: Moment,
    /// The standby's position at the latest look.
    flushed: Option<u64>,
    /// The primary's position at the latest look that found the slot unused.
    goal: u64,
    /// This is kept, because a diverged standby moves its slot past the promotion without following.
    predates_promotion: bool,
}

impl Absences {
    /// Takes note of a new look, and adds to its slots what earlier looks have shown.
    pub(super) fn update(&mut self, look: &mut Look) {
        let earlier = std::mem::take(&mut self.0);
        for slot in look.receivers.iter_mut().filter(|it| it.keeps_slot) {
            let known = earlier.iter().find(|it| {
                let has_caught_up =
                    slot.flushed != it.flushed && slot.has_flushed(it.goal, look.position);
                it.is_of(look.server, slot) && !has_caught_up
            });
            let goal = match (slot.process, known) {
                (None, _) => look.position,
                (Some(_), Some(known)) => known.goal,
                (Some(_), None) => continue,
            };
            let since = known.map_or(look.time, |it| it.since);
            slot.away_since = Some(since);
            slot.predates_promotion |= known.is_some_and(|it| it.predates_promotion);
            self.0.push(Absence {
                server: look.server,
                slot: slot.slot.clone(),
                since,
                flushed: slot.flushed,
                goal,
                predates_promotion: slot.predates_promotion,
            });
        }
    }

    /// Invariant 3, for a mark at the position `target`.
    pub(super) fn end_for_confirmers(&mut self, look: &Look, target: u64) {
        for standby in &look.receivers {
            if standby.process.is_some() && standby.has_flushed(target, look.position) {
                self.0.retain(|it| !it.is_of(look.server, standby));
            }
        }
    }
}

impl Absence {
    fn is_of(&self, server: ServerId, receiver: &Receiver) -> bool {
        self.server == server && self.slot == receiver.slot
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Takes a look each second. Each is the slot's state and position, the primary's position, and
    /// further words. Returns the slot's absence in seconds at the last look.
    fn follow(looks: &str) -> (Option<u64>, bool) {
        let mut absences = Absences::default();
        let mut last = (None, false);
        for (second, text) in (0..).zip(looks.split(", ")) {
            let words: Vec<_> = text.split(' ').collect();
            let slot = Receiver {
                process: (words[0] == "used").then_some(1),
                slot: Some("ha".to_owned()),
                keeps_slot: true,
                flushed: words[1].parse().ok(),
                predates_promotion: words.contains(&"predates"),
                ..Receiver::default()
            };
            let mut look = Look {
                server: words.contains(&"restarted").into(),
                time: Moment::ZERO + Duration::from_secs(second),
                position: words[2].parse().unwrap(),
                receivers: Vec::from_iter((words[0] != "dropped").then_some(slot)),
                ..Look::default()
            };
            absences.update(&mut look);
            if let Some(target) = words.iter().find_map(|it| it.strip_prefix("mark=")) {
                absences.end_for_confirmers(&look, target.parse().unwrap());
            }
            if let Some(slot) = look.receivers.first() {
                let length = slot.away_since.map(|it| look.time.since(it).as_secs());
                last = (length, slot.predates_promotion);
            }
        }
        last
    }

    #[test]
    fn an_absence_lasts_until_the_standby_has_caught_up_or_confirmed_a_mark() {
        for (looks, expected) in [
            ("used 5 10", None),
            ("used 5 10, unused 5 20", Some(0)),
            ("unused 5 10, unused 5 20, unused 5 30", Some(2)),
            // An attempt to connect that gets nowhere, or only a part of the way.
            ("unused 5 10, used 5 20, unused 5 30", Some(2)),
            ("unused 5 10, used 9 20, unused 9 30", Some(2)),
            // A diverged standby reports a position of its own, which the primary later passes.
            ("unused 5 10, used 25 20, unused 25 22", Some(2)),
            ("unused 5 10, unused 25 20, unused 25 30", Some(2)),
            // It has caught up, even if it is never as far as the previous look.
            ("unused 5 10, used 10 20", None),
            ("unused 5 10, used 8 20, used 15 30, unused 15 40", Some(0)),
            // It came and went while this process was idle.
            ("unused 5 10, unused 90 100", Some(0)),
            (
                "unused 5 10, unused 5 20, used 10 30, unused 10 40",
                Some(3),
            ),
            (
                "unused 5 10, unused 5 20, used 10 30 mark=10, unused 10 40",
                Some(0),
            ),
            ("unused 5 10, used 25 20 mark=10, unused 25 22", Some(2)),
            ("unused 10 10 mark=10, unused 10 20", Some(1)),
            ("unused 5 10, unused 5 20 restarted", Some(0)),
            ("unused 5 10, dropped - 20, unused 5 30", Some(0)),
        ] {
            assert_eq!(follow(looks).0, expected, "{looks}");
        }
    }

    #[test]
    fn a_slot_predates_the_promotion_until_its_standby_has_caught_up() {
        for (looks, expected) in [
            ("unused 5 10 predates, unused 8 20", true),
            ("unused 5 10 predates, used 8 20, unused 8 30", true),
            ("unused 5 10 predates, used 10 20, unused 10 30", false),
            ("unused 5 10 predates, unused 90 100", false),
        ] {
            assert_eq!(follow(looks).1, expected, "{looks}");
        }
    }
}
