//! Whether each replica that could be promoted has all locks.

use super::{Verdict, problem};
use crate::backend::postgres::pool::Pool;
use crate::error::BackendError;

/// Only roles with `pg_read_all_stats` see `sync_state`, so the check compares the names itself. Readers of logical changes and backups
/// also receive the log, but nobody promotes them.
const RECEIVERS: &str = "
    SELECT current_setting('synchronous_standby_names') AS setting, coalesce(array_agg(name), '{}') AS receivers,
           coalesce(array_agg(name) FILTER (WHERE is_replica), '{}') AS replicas
    FROM (SELECT coalesce(application_name, '') AS name, application_name NOT IN ('pg_basebackup', 'pg_receivewal')
                 AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'logical' AND active_pid = pid) AS is_replica
          FROM pg_stat_replication) receivers";

pub(super) async fn check(pool: &Pool) -> Result<Verdict, BackendError> {
    let row = pool.row(RECEIVERS, Vec::new()).await?;
    let [receivers, replicas] = ["receivers", "replicas"].map(|names| row.get::<Vec<&str>>(names));
    Ok(judge(row.get("setting")?, &receivers?, &replicas?))
}

fn judge(setting: &str, receivers: &[&str], replicas: &[&str]) -> Verdict {
    let (awaited, listed) = parse(setting);
    let is_listed =
        |name: &&str| (listed.iter()).any(|it| it == "*" || it.eq_ignore_ascii_case(name));
    let candidates = receivers.iter().copied().filter(is_listed).count();
    if replicas.is_empty() {
        Ok("none".to_owned())
    } else if listed.is_empty() {
        problem(
            "replication is asynchronous, so after a failover two calls can hold the same lock, \
             and results and marks can be lost; set synchronous_standby_names",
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

/// Reads `[FIRST | ANY] number (names)` or `names`: for how many receivers a commit waits, and which ones count.
fn parse(setting: &str) -> (usize, Vec<String>) {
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
