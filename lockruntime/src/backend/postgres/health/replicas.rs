//! Whether each replica that could be promoted has all locks.

use super::{Verdict, problem};
use crate::backend::postgres::standbys::NeverPromoted;
use crate::backend::postgres::standbys::look::{Look, Receiver};
use crate::backend::postgres::standbys::rule::parse_synchronous_names;

/// Only roles with `pg_read_all_stats` see `sync_state`, so the check compares the names itself.
pub(super) fn check(look: &Look, exempt: &NeverPromoted) -> Verdict {
    fn name(receiver: &Receiver) -> &str {
        receiver.name.as_deref().unwrap_or(receiver.label())
    }
    let connected = || look.receivers.iter().filter(|it| it.process.is_some());
    let receivers: Vec<_> = connected().map(name).collect();
    let replicas: Vec<_> = connected()
        .filter(|it| exempt.counts(it, look))
        .map(name)
        .collect();
    judge(&look.synchronous_names, &receivers, &replicas)
}

fn judge(setting: &str, receivers: &[&str], replicas: &[&str]) -> Verdict {
    let (awaited, listed) = parse_synchronous_names(setting);
    let is_listed =
        |name: &&str| (listed.iter()).any(|it| it == "*" || it.eq_ignore_ascii_case(name));
    let candidates = receivers.iter().copied().filter(is_listed).count();
    if replicas.is_empty() {
        Ok("none is connected that a failover can promote".to_owned())
    } else if listed.is_empty() {
        problem(
            "replication is asynchronous, so after a failover two calls can hold the same lock, \
             and results can be lost, as can the marks of calls without \"refuse\"; set \
             synchronous_standby_names",
        )
    } else if replicas.iter().all(is_listed) && candidates <= awaited {
        Ok("commits wait for every replica".to_owned())
    } else {
        problem(format!(
            "commits don't wait for all replicas ({}), because synchronous_standby_names is \
             {setting}; if a lagging replica is promoted, two calls can hold the same lock, and \
             results and marks can be lost; configure failover to promote only a replica that \
             has confirmed the last commit",
            replicas.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_in_order_only_if_commits_wait_for_each() {
        for (setting, readers, replicas, is_good) in [
            ("", &["cdc"][..], &[][..], true),
            ("", &[], &["a"], false),
            ("A", &["cdc"], &["a"], true),
            ("cdc", &["cdc"], &["a"], false),
            ("*", &["cdc"], &["a"], false),
            ("a", &[], &["a", "b"], false),
            ("a, b", &[], &["a", "b"], false),
            ("ANY 1 (a, b)", &[], &["a", "b"], false),
            ("ANY 1 (a, b)", &[], &["b"], true),
            ("first 2 (a, \"b, (c)\")", &[], &["a", "b, (c)"], true),
            ("2(*)", &[], &["a", "b"], true),
            ("\"a (1)\"", &[], &["a (1)"], true),
        ] {
            let verdict = judge(setting, &[readers, replicas].concat(), replicas);
            assert_eq!(verdict.is_ok(), is_good, "{setting}: {verdict:?}");
        }
    }
}
