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
//! 4. If none is connected, an unused slot may belong to a standby that is about to be promoted. It
//!    confirms nothing, and counts for five minutes, by the server's date or by this process's
//!    looks. If its standby hasn't followed this server since its promotion, it is usually the
//!    primary that has just failed, and only counts for 30 s of this process's looks.
//! 5. A receiver with a slot whose `application_name` the user has named may be either: the read
//!    replica that they meant, or a standby that shares the name. So it must have the mark too, but
//!    stands in for no other, in rule 2 or 4.
//! 6. A standby that payments go without may have been promoted, so no other host of the URL may be
//!    a primary.

use std::fmt;
use std::time::Duration;

use super::look::{Look, Receiver};
use crate::error::ConfigError;
use crate::net::lock_url::unquoted;
use crate::os::clock::Moment;

/// How the names and slots of backups begin. Only `pg_read_all_stats` shows that they replay nothing.
const BACKUPS: [&str; 4] = ["pg_basebackup", "pg_receivewal", "barman", "pghoard"];
/// The whole names or slots of other receivers that are no standbys: two backup tools, AlloyDB's
/// uploader, and Neon's two slots. A standby's name could begin with one, as `walgreens` does.
const OTHER_RECEIVERS: [&str; 5] = [
    "pgmoneta",
    "walg",
    "wal_uploader",
    "wal_proposer_slot",
    "wal_retention_slot",
];
/// For how long an unused slot counts. It outlasts a primary that is cut off but still commits.
const LONGEST_ABSENCE: Duration = Duration::from_mins(5);
/// For how long the slot of a standby counts that has yet to follow a promoted server. The old
/// primary needs less to rejoin after a switchover.
const TIME_TO_FOLLOW: Duration = Duration::from_secs(30);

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
        let is_backup = |name: &String| {
            BACKUPS.iter().any(|backup| name.starts_with(backup))
                || OTHER_RECEIVERS.contains(&name.as_str())
        };
        names.any(is_backup) || is_listed(&self.0, receiver.label())
    }

    /// Rule 5.
    fn has_name_of(&self, receiver: &Receiver) -> bool {
        (receiver.name.as_deref()).is_some_and(|name| is_listed(&self.0, name))
    }

    /// Whether the user has named this receiver in a way that exempts nothing, or maybe too much.
    pub(in crate::backend::postgres) fn is_unclear(&self, receiver: &Receiver) -> bool {
        let is_shared = is_default_name(receiver.label());
        !self.is_all() && self.has_name_of(receiver) && (is_shared || self.may_promote(receiver))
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
    fn may_promote(&self, receiver: &Receiver) -> bool {
        receiver.is_physical && !receiver.only_copies && !self.exempts(receiver)
    }

    /// Whether payments may have to wait for this receiver or unused slot of the look.
    pub(in crate::backend::postgres) fn counts(&self, receiver: &Receiver, look: &Look) -> bool {
        self.may_promote(receiver) && (receiver.process.is_some() || is_expected(receiver, look))
    }
}

/// Rule 4: whether the standby of this unused slot is still expected back.
fn is_expected(slot: &Receiver, look: &Look) -> bool {
    let missed_for = look.time.since(slot.away_since.unwrap_or(look.time));
    let limit = if slot.predates_promotion {
        TIME_TO_FOLLOW
    } else {
        LONGEST_ABSENCE
    };
    // The server's date can be older than the promotion, so the shorter limit doesn't apply to it.
    slot.flushed.is_some() && missed_for < limit && slot.unused_for < Some(LONGEST_ABSENCE)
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
pub(super) fn is_default_name(name: &str) -> bool {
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
    !listed.is_empty() && confirmers.all(|it| exempt.may_promote(it) && !exempt.has_name_of(it))
}

/// Rules 3 to 5, for the log up to `target`.
pub(in crate::backend::postgres) fn find_obstacle<'a>(
    look: &'a Look,
    exempt: &NeverPromoted,
    target: u64,
) -> Option<Obstacle<'a>> {
    let standbys = look.receivers.iter().filter(|it| exempt.counts(it, look));
    let (connected, away): (Vec<_>, Vec<_>) = standbys.partition(|it| it.process.is_some());
    let is_hidden = |standby: &&Receiver| standby.slot.is_none() && !standby.shows_details;
    let is_behind = |standby: &&Receiver| !standby.has_flushed(target, look.position);
    if let Some(standby) = connected.iter().copied().find(is_hidden) {
        Some(Obstacle::Hidden(standby))
    } else if let Some(standby) = connected.iter().copied().find(is_behind) {
        Some(Obstacle::Behind(standby))
    } else if connected.iter().all(|it| exempt.has_name_of(it)) {
        away.first().copied().map(Obstacle::Away)
    } else {
        None
    }
}

/// Rule 6: when the latest absence of a standby began, if any standby is away. That includes a slot
/// that has lost its log, as the slot of a promoted standby does after a while.
pub(in crate::backend::postgres) fn find_latest_absence(
    look: &Look,
    exempt: &NeverPromoted,
) -> Option<Moment> {
    let is_away = |it: &&Receiver| it.process.is_none() && exempt.may_promote(it);
    let away = look.receivers.iter().filter(is_away);
    away.map(|it| it.away_since.unwrap_or(look.time)).max()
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
    use crate::backend::postgres::standbys::advice;

    const TARGET: u64 = 10;

    fn seconds_ago(seconds: u64) -> Moment {
        Moment::END - Duration::from_secs(seconds)
    }

    /// Reads a name, and then the words that say how it differs from a standby that is in sync.
    fn receiver(words: &str) -> Receiver {
        let name = words.split(' ').next().unwrap();
        let has = |word| words.split(' ').skip(1).any(|it| it == word);
        let is_connected = !has("away");
        let has_slot = !has("slotless");
        let is_known = !has("unreserved") && (has_slot || has("stats"));
        let seconds = |prefix| {
            let number = words.split(' ').find_map(|it| it.strip_prefix(prefix));
            number.map(|it: &str| it.parse().unwrap())
        };
        let flushed = if has("behind") {
            TARGET - 1
        } else if has("ahead") {
            TARGET + 1
        } else {
            TARGET
        };
        Receiver {
            process: is_connected.then_some(1),
            name: is_connected.then(|| name.to_owned()),
            slot: has_slot.then(|| format!("{name}{}", if has("bare") { "" } else { "_slot" })),
            keeps_slot: has_slot,
            is_physical: !has("logical"),
            only_copies: has("backup"),
            shows_details: has("stats"),
            flushed: is_known.then_some(flushed),
            unused_for: seconds("dated=").map(Duration::from_secs),
            away_since: seconds("missed=").map(seconds_ago),
            predates_promotion: has("predates"),
        }
    }

    fn look(synchronous_names: &str, receivers: &[&str]) -> Look {
        Look {
            server: 1,
            time: seconds_ago(0),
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
            (&["a away ahead"], "", "away a_slot"),
            (&["a ahead"], "", "behind a_slot"),
            (&["a away behind dated=299 missed=299"], "", "away a_slot"),
            (&["a away dated=300"], "", ""),
            (&["a away missed=300"], "", ""),
            (&["a away dated=1 missed=300"], "", ""),
            (&["a behind missed=300"], "", "behind a_slot"),
            (&["a away predates dated=299 missed=29"], "", "away a_slot"),
            (&["a away predates missed=30"], "", ""),
            (&["a away predates dated=300"], "", ""),
            (
                &["a away predates missed=30", "b away missed=30"],
                "",
                "away b_slot",
            ),
            (&["a away unreserved"], "", ""),
            (&["cdc logical behind", "clone backup slotless"], "", ""),
            (&["pg_receivewal slotless", "barman away"], "", ""),
            (&["cdc logical", "barman", "a away"], "", "away a_slot"),
            (&["wal_uploader behind", "walg bare away"], "", ""),
            (
                &["wal_proposer_slot bare behind", "wal_retention away"],
                "",
                "",
            ),
            (&["pgmoneta", "a away"], "", "away a_slot"),
            (&["walgreens bare behind"], "", "behind walgreens"),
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
    fn the_other_hosts_matter_while_any_standby_that_can_be_promoted_is_away() {
        for (receivers, names, expected) in [
            (&["a", "b behind"][..], "", None),
            (&["a", "b away missed=5"], "", Some(5)),
            (&["a away missed=900", "b away missed=400"], "", Some(400)),
            (&["a away unreserved"], "", Some(0)),
            (&["a away", "barman away"], "a_slot", None),
        ] {
            let found = find_latest_absence(&look("", receivers), &exempt(names));
            assert_eq!(found, expected.map(seconds_ago), "{receivers:?}");
        }
    }

    #[test]
    fn each_message_starts_with_its_cause_and_only_offers_a_name_with_its_risk() {
        for (receivers, cause) in [
            (&["a slotless"][..], "a uses no replication slot"),
            (
                &["a slotless", "a away"],
                "a is connected but streams from no",
            ),
            (&["a behind"], "a_slot lacks the latest writes"),
            (&["a ahead"], "a_slot has diverged"),
            (&["a away"], "of the replication slot a_slot is away"),
            (
                &["a away predates"],
                "of the replication slot a_slot hasn't",
            ),
        ] {
            let look = look("", receivers);
            let obstacle = find_obstacle(&look, &exempt(""), TARGET).unwrap();
            let text = advice::describe(obstacle, &look);
            assert!(text.starts_with(&format!("the standby {cause}")), "{text}");
            assert!(text.ends_with("retries can pay twice"), "{text}");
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
            let advice = advice::describe(obstacle, &look);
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
