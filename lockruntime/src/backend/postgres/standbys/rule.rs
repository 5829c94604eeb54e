//! Decides from a look whom a payment waits for. It reads no state and sends nothing.
//!
//! Nothing tells a read replica from a standby that a failover will promote. Suppose that a server
//! has both, and that the standby lags: if any one confirmation were enough, the read replica would
//! give it, and the failover would lose the mark. Hence:
//!
//! 1. Backups, readers of logical changes, and the receivers that the user has named never count.
//! 2. A synchronous commit is enough, because the failover's manager knows which standbys have
//!    confirmed it. That doesn't hold if a receiver that never counts could have confirmed it.
//! 3. Otherwise every connected standby must have the mark.
//! 4. If none is connected, an unused slot may belong to a standby that is about to be promoted.
//! 5. A receiver with a slot whose `application_name` the user has named may be either: the read
//!    replica that they meant, or a standby that shares the name. So it must have the mark too, but
//!    stands in for no other, in rule 2 or 4.

use std::fmt;
use std::time::Duration;

use super::look::{Look, Receiver};
use crate::error::ConfigError;
use crate::net::lock_url::unquoted;

/// How the names and slots of backups begin. Only `pg_read_all_stats` shows that they replay nothing.
const BACKUPS: [&str; 4] = ["pg_basebackup", "pg_receivewal", "barman", "pghoard"];
/// For how long an unused slot counts. It outlasts a primary that is cut off but still commits.
const LONGEST_ABSENCE: Duration = Duration::from_mins(5);

/// The names and slots of the receivers that no failover promotes.
#[derive(Debug, Default)]
pub(crate) struct NeverPromoted(Vec<String>);

impl NeverPromoted {
    /// Takes the names as people type them.
    pub(crate) fn new<'a>(names: impl Iterator<Item = &'a str>) -> Result<Self, ConfigError> {
        let names = names.map(unquoted).filter(|name| !name.is_empty());
        let names: Vec<_> = names.map(str::to_owned).collect();
        if names.iter().any(|name| name.contains('*') && name != "*") {
            return Err(ConfigError::new(
                "LOCK_NEVER_PROMOTED and never_promoted take no patterns; give whole names of \
                 replication slots or standbys, or `*` alone for all",
            ));
        }
        Ok(Self(names))
    }

    pub(in crate::backend::postgres) fn is_all(&self) -> bool {
        self.0.iter().any(|name| name == "*")
    }

    /// Rule 1, by the names alone. A receiver with a slot is only exempt by that slot.
    pub(in crate::backend::postgres) fn exempts(&self, receiver: &Receiver) -> bool {
        let mut names = receiver.name.iter().chain(&receiver.slot);
        let is_backup = |name: &String| BACKUPS.iter().any(|backup| name.starts_with(backup));
        names.any(is_backup) || is_listed(&self.0, receiver.label())
    }

    /// Rule 5.
    fn has_name_of(&self, receiver: &Receiver) -> bool {
        (receiver.name.as_deref()).is_some_and(|name| is_listed(&self.0, name))
    }

    /// Whether the user has named this receiver in a way that exempts nothing, or maybe too much.
    pub(in crate::backend::postgres) fn is_unclear(&self, receiver: &Receiver) -> bool {
        let is_shared = is_default_name(receiver.label());
        !self.is_all() && self.has_name_of(receiver) && (is_shared || self.counts(receiver))
    }

    /// The names that no receiver or slot has, as far as the role can see.
    pub(in crate::backend::postgres) fn list_unmatched(&self, look: &Look) -> Vec<&str> {
        let is_known = |name: &str| {
            let mut known = (look.receivers.iter()).flat_map(|it| it.name.iter().chain(&it.slot));
            name == "*" || known.any(|it| it.eq_ignore_ascii_case(name))
        };
        let names = self.0.iter().map(String::as_str);
        names.filter(|name| !is_known(name)).collect()
    }

    /// Whether the slot of this receiver would count while it is away.
    pub(in crate::backend::postgres) fn counts_slot_of(&self, receiver: &Receiver) -> bool {
        let slot = Receiver {
            slot: receiver.slot.clone(),
            keeps_slot: true,
            ..Receiver::default()
        };
        receiver.is_physical && receiver.keeps_slot && !self.exempts(&slot)
    }

    /// Whether a failover may promote this receiver, or the owner of this unused slot.
    pub(in crate::backend::postgres) fn counts(&self, receiver: &Receiver) -> bool {
        let is_present = receiver.process.is_some()
            || receiver.flushed.is_some() && receiver.unused_for < Some(LONGEST_ABSENCE);
        receiver.is_physical && !receiver.only_copies && !self.exempts(receiver) && is_present
    }
}

impl fmt::Display for NeverPromoted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("no LOCK_NEVER_PROMOTED");
        }
        write!(f, "LOCK_NEVER_PROMOTED={}", self.0.join(","))
    }
}

impl Receiver {
    /// The name for messages. A slot comes first, because it also names a standby that is away.
    pub(in crate::backend::postgres) fn label(&self) -> &str {
        let name = if self.keeps_slot {
            &self.slot
        } else {
            &self.name
        };
        name.as_deref().unwrap_or("without a name")
    }

    /// Whether `synchronous_standby_names` may let it confirm a commit.
    pub(in crate::backend::postgres) fn may_confirm(&self, listed: &[String]) -> bool {
        let name = self.name.as_deref();
        self.process.is_some() && name.is_none_or(|name| is_listed(listed, name))
    }
}

/// Whether all standbys get this `application_name` by default: from PostgreSQL, or as Debian's
/// `version/cluster`.
fn is_default_name(name: &str) -> bool {
    let version = name.split_once('/').map(|(version, _)| version);
    name == "walreceiver" || version.is_some_and(|it| it.parse::<u8>().is_ok())
}

fn is_listed(list: &[String], name: &str) -> bool {
    (list.iter()).any(|listed| listed == "*" || listed.eq_ignore_ascii_case(name))
}

/// Why a failover could lose a write.
#[derive(Clone, Copy, Debug)]
pub(in crate::backend::postgres) enum Obstacle<'a> {
    /// The role can't see this standby's position.
    Hidden(&'a Receiver),
    Behind(&'a Receiver),
    /// No standby is connected, and this slot is unused.
    Away(&'a Receiver),
}

/// Rule 2.
pub(in crate::backend::postgres) fn is_synchronous(look: &Look, exempt: &NeverPromoted) -> bool {
    let (_, listed) = parse_synchronous_names(&look.synchronous_names);
    let mut confirmers = look.receivers.iter().filter(|it| it.may_confirm(&listed));
    !listed.is_empty() && confirmers.all(|it| exempt.counts(it) && !exempt.has_name_of(it))
}

/// Rules 3 to 5, for the log up to `target`.
pub(in crate::backend::postgres) fn find_obstacle<'a>(
    look: &'a Look,
    exempt: &NeverPromoted,
    target: u64,
) -> Option<Obstacle<'a>> {
    let standbys = look.receivers.iter().filter(|it| exempt.counts(it));
    let (connected, away): (Vec<_>, Vec<_>) = standbys.partition(|it| it.process.is_some());
    let is_hidden = |standby: &&Receiver| standby.slot.is_none() && !standby.shows_details;
    let is_behind = |standby: &&Receiver| standby.flushed < Some(target);
    if let Some(standby) = connected.iter().copied().find(is_hidden) {
        Some(Obstacle::Hidden(standby))
    } else if let Some(standby) = connected.iter().copied().find(is_behind) {
        Some(Obstacle::Behind(standby))
    } else if connected.iter().all(|it| exempt.has_name_of(it)) {
        away.into_iter().find(is_behind).map(Obstacle::Away)
    } else {
        None
    }
}

impl Obstacle<'_> {
    /// Says who is awaited, and what to do.
    pub(in crate::backend::postgres) fn describe(self, look: &Look) -> String {
        let (Self::Hidden(standby) | Self::Behind(standby) | Self::Away(standby)) = self;
        let label = standby.label();
        let problem = match self {
            Self::Hidden(_) => format!(
                "the standby {label} uses no replication slot, so the role {} can't see whether it \
                 has the latest writes. Give it a slot, grant that role pg_read_all_stats, or list \
                 only standbys in synchronous_standby_names. If it already has a slot, it can't \
                 follow this primary, so read its log",
                look.role
            ),
            Self::Behind(_) => format!(
                "the standby {label} lacks the latest writes, so a failover could lose them. Check \
                 its link and its disk"
            ),
            Self::Away(_) => format!(
                "the standby of the replication slot {label} is away, so a failover could lose the \
                 latest writes. That counts {}. Start or repair the standby, or if it is gone for \
                 good, run SELECT pg_drop_replication_slot('{label}')",
                describe_absence(look)
            ),
        };
        // Standbys often share a default name, which would then exempt all of them.
        let namesakes = look.receivers.iter().filter(|it| it.name == standby.name);
        let has_own_name = namesakes.count() == 1 && !is_default_name(label);
        let exemption = if standby.keeps_slot || has_own_name {
            format!("add {label}")
        } else {
            "give it an application_name of its own, and add that".to_owned()
        };
        format!("{problem}. If no failover promotes it, {exemption} to LOCK_NEVER_PROMOTED")
    }
}

/// For how long an unused slot pauses payments on this server.
pub(in crate::backend::postgres) fn describe_absence(look: &Look) -> &'static str {
    if look.dates_slots {
        "for five minutes from its last attempt to connect, or from this server's start"
    } else {
        "until the standby returns or its slot is dropped"
    }
}

/// Reads `[FIRST | ANY] number (names)` or `names`: for how many receivers a commit waits, and which ones count.
pub(in crate::backend::postgres) fn parse_synchronous_names(setting: &str) -> (usize, Vec<String>) {
    let list = (setting.trim().strip_suffix(')')).and_then(|rest| rest.split_once('('));
    let (method, list) = list.unwrap_or(("", setting));
    let number = method.trim_matches(|c: char| !c.is_ascii_digit()).parse();
    let mut is_quoted = false;
    let names = list.split(|c| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    let names = names.map(str::trim).filter(|name| !name.is_empty());
    let names = names.map(|name| name.trim_matches('"').replace("\"\"", "\""));
    (number.unwrap_or(1), names.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: u64 = 10;

    /// Reads a name, and then the words that say how it differs from a standby that is in sync.
    fn receiver(words: &str) -> Receiver {
        let name = words.split(' ').next().unwrap();
        let has = |word| words.split(' ').skip(1).any(|it| it == word);
        let is_connected = !has("away");
        let has_slot = !has("slotless");
        let is_known = !has("unreserved") && (has_slot || has("stats"));
        let flushed = if has("behind") || has("away") {
            TARGET - 1
        } else {
            TARGET
        };
        Receiver {
            process: is_connected.then_some(1),
            name: is_connected.then(|| name.to_owned()),
            slot: has_slot.then(|| format!("{name}_slot")),
            keeps_slot: has_slot,
            is_physical: !has("logical"),
            only_copies: has("backup"),
            shows_details: has("stats"),
            flushed: is_known.then_some(flushed),
            unused_for: (has("recently") || has("long"))
                .then(|| Duration::from_secs(if has("long") { 300 } else { 299 })),
        }
    }

    fn look(synchronous_names: &str, receivers: &[&str]) -> Look {
        Look {
            server: 1,
            role: "app".to_owned(),
            synchronous_names: synchronous_names.to_owned(),
            dates_slots: true,
            position: TARGET,
            receivers: receivers.iter().copied().map(receiver).collect(),
        }
    }

    fn exempt(names: &str) -> NeverPromoted {
        NeverPromoted::new(names.split(',')).unwrap()
    }

    #[test]
    fn a_write_waits_for_each_connected_standby_or_else_for_an_unused_slot() {
        for (receivers, names, expected) in [
            (&[][..], "", ""),
            (&["a", "b"], "", ""),
            (&["a", "b behind"], "", "behind b_slot"),
            (&["a", "b behind"], "b", "behind b_slot"),
            (&["a behind", "a slotless"], "a", "behind a_slot"),
            (&["a", "b slotless"], "b", ""),
            (&["a", "b behind"], " 'B_SLOT' ,", ""),
            (&["a behind", "b slotless", "c away"], "*", ""),
            (&["a unreserved"], "", "behind a_slot"),
            (&["a behind", "b slotless"], "", "hidden b"),
            (&["a slotless stats"], "", ""),
            (&["a slotless stats behind"], "", "behind a"),
            (&["a", "b away"], "", ""),
            (&["a", "b away"], "a_slot", "away b_slot"),
            (&["a", "b away"], "a", "away b_slot"),
            (&["a", "b away", "c"], "a", ""),
            (&["a away"], "a", "away a_slot"),
            (&["a away recently"], "", "away a_slot"),
            (&["a away long"], "", ""),
            (&["a away unreserved"], "", ""),
            (&["cdc logical behind", "clone backup slotless"], "", ""),
            (&["pg_receivewal slotless", "barman away"], "", ""),
            (&["cdc logical", "barman", "a away"], "", "away a_slot"),
        ] {
            let look = look("", receivers);
            let found = match find_obstacle(&look, &exempt(names), TARGET) {
                None => String::new(),
                Some(Obstacle::Hidden(it)) => format!("hidden {}", it.label()),
                Some(Obstacle::Behind(it)) => format!("behind {}", it.label()),
                Some(Obstacle::Away(it)) => format!("away {}", it.label()),
            };
            assert_eq!(found, expected, "{receivers:?} without {names}");
        }
    }

    #[test]
    fn a_commit_is_synchronous_only_if_nothing_but_standbys_can_confirm_it() {
        for (setting, receivers, names, expected) in [
            ("", &["a"][..], "", false),
            ("A", &["a slotless", "b behind", "cdc logical"], "", true),
            ("*", &["a", "b away"], "", true),
            ("*", &["a", "cdc logical"], "", false),
            ("ANY 1 (*)", &["a", "pg_receivewal"], "", false),
            ("ANY 1 (a, b)", &["a", "b"], "", true),
            ("ANY 1 (a, b)", &["a", "b"], "b_slot", false),
            ("ANY 1 (a, b)", &["a", "b"], "b", false),
        ] {
            let found = is_synchronous(&look(setting, receivers), &exempt(names));
            assert_eq!(found, expected, "{setting}: {receivers:?} without {names}");
        }
    }

    #[test]
    fn the_advice_never_exempts_a_name_that_standbys_share() {
        for receivers in [&["main", "main slotless"][..], &["walreceiver slotless"]] {
            let look = look("", receivers);
            let obstacle = find_obstacle(&look, &exempt(""), TARGET).unwrap();
            let advice = obstacle.describe(&look);
            assert!(advice.contains("application_name of its own"), "{advice}");
        }
    }

    #[test]
    fn the_default_name_and_that_of_a_receiver_with_a_slot_are_unclear() {
        for (words, names, expected) in [
            ("a", "a", true),
            ("a", "a,a_slot", false),
            ("a slotless", "a", false),
            ("walreceiver slotless", "walreceiver", true),
            ("18/prod slotless", "18/prod", true),
            ("walreceiver slotless", "*", false),
            ("walreceiver slotless", "", false),
        ] {
            let found = exempt(names).is_unclear(&receiver(words));
            assert_eq!(found, expected, "{words} without {names}");
        }
    }

    #[test]
    fn a_pattern_is_refused() {
        assert!(NeverPromoted::new(["reader*"].into_iter()).is_err());
    }
}
