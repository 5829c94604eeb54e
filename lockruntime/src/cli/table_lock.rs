//! Finds out who blocks the table `lockruntime.commits`, as `VACUUM FULL` or `CREATE INDEX` do.
//!
//! A call waits for the table before it takes its key, so it appears under no key. A statement that
//! only *waits* for its table lock blocks calls too, because they queue behind it.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::report::time;

/// Reads only catalogs, so it never waits for the table. Replies `NULL` unless somebody has or
/// wants a lock that conflicts with writing the table or one of its indexes.
pub(super) const QUERY: &str = "
WITH locks AS MATERIALIZED (
    SELECT virtualtransaction, pid, granted, mode,
           mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') AS blocks
    FROM pg_locks WHERE locktype = 'relation' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND relation IN (SELECT unnest(ARRAY[indrelid, indexrelid]) FROM pg_index WHERE indrelid = to_regclass('lockruntime.commits'))
), sessions AS MATERIALIZED (
    SELECT pid, xact_start, json_build_object('pid', pid, 'application', application_name, 'user', pg_get_userbyid(usesysid),
        'state', state, 'open_ms', (date_part('epoch', clock_timestamp() - xact_start) * 1000)::bigint) AS session
    FROM pg_stat_get_activity(NULL)
), blockers AS MATERIALIZED (
    SELECT virtualtransaction, pid, bool_and(granted) AS granted, pg_blocking_pids(pid) AS behind
    FROM locks WHERE blocks GROUP BY virtualtransaction, pid
)
SELECT CASE WHEN count(*) > 0 THEN json_build_object(
    'blocks_reads', EXISTS (SELECT FROM locks WHERE mode = 'AccessExclusiveLock'),
    'waiting', (SELECT count(*) FROM locks WHERE NOT granted AND mode = 'RowExclusiveLock'),
    'blockers', json_agg(json_build_object(
        'id', virtualtransaction, 'granted', granted, 'session', coalesce(session, json_build_object('pid', pid)),
        'behind', ARRAY(SELECT coalesce(s.session, json_build_object('pid', nullif(other, 0)))
                        FROM unnest(behind) other LEFT JOIN sessions s ON s.pid = other ORDER BY s.xact_start)
    ) ORDER BY granted DESC, xact_start))::text END AS reply
FROM blockers LEFT JOIN sessions USING (pid)";

/// The reply to [`QUERY`].
#[derive(Deserialize)]
pub(super) struct TableLock {
    /// `lockctl` would wait too if it read a result or the name of a key.
    pub(super) blocks_reads: bool,
    /// How many transactions wait to write the table.
    waiting: u64,
    blockers: Vec<Blocker>,
}

#[derive(Deserialize)]
struct Blocker {
    /// The virtual id of its transaction.
    id: String,
    granted: bool,
    session: Session,
    /// The transactions that it waits for, the oldest first.
    behind: Vec<Session>,
}

#[derive(Deserialize)]
struct Session {
    /// `None` for a prepared transaction.
    pid: Option<i32>,
    application: Option<String>,
    user: Option<String>,
    state: Option<String>,
    open_ms: Option<i64>,
}

impl TableLock {
    /// Who blocks the table, and what to do. The lines contain names that clients have chosen.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "The table lockruntime.commits is blocked, which stalls calls for all keys ({} \
             waiting).",
            self.waiting
        )];
        for blocker in &self.blockers {
            let who = blocker.session.describe();
            lines.push(if blocker.granted {
                format!("It is locked by {who}, until that transaction ends.")
            } else {
                format!("Calls are queued behind {who}, which is waiting to lock it.")
            });
            if let Some((oldest, others)) = blocker.behind.split_first() {
                let more = match others.len() {
                    0 => String::new(),
                    count => format!(" and {count} more"),
                };
                lines.push(format!(
                    "That process is waiting for {}{more}.",
                    oldest.describe()
                ));
            }
            if let (false, Some(pid)) = (blocker.granted, blocker.session.pid) {
                lines.push(format!(
                    "To cancel the statement of process {pid}, run this SQL:"
                ));
                lines.push(format!(
                    "  SELECT pg_cancel_backend(pid) FROM pg_locks WHERE pid = {pid} AND virtualtransaction = '{}' AND NOT granted;",
                    blocker.id
                ));
            }
        }
        lines
    }

    /// Scripts depend on these names.
    pub(super) fn json(&self) -> Value {
        let blockers = self.blockers.iter().map(|blocker| {
            json!({
                "pid": blocker.session.pid,
                "application": blocker.session.application,
                "user": blocker.session.user,
                "granted": blocker.granted,
                "waitsFor": blocker.behind.iter().map(|it| it.pid).collect::<Value>(),
            })
        });
        json!({ "waiting": self.waiting, "blockers": blockers.collect::<Value>() })
    }
}

impl Session {
    fn describe(&self) -> String {
        let Some(pid) = self.pid else {
            return "a prepared transaction (see pg_prepared_xacts)".to_owned();
        };
        let open = self.open_ms.and_then(|millis| u64::try_from(millis).ok());
        let details = [
            self.application.clone().filter(|name| !name.is_empty()),
            self.user.as_ref().map(|user| format!("user {user}")),
            self.state.clone(),
            open.map(|millis| format!("open for {}", time(Duration::from_millis(millis)))),
        ];
        let details: Vec<_> = details.into_iter().flatten().collect();
        if details.is_empty() {
            return format!("process {pid}");
        }
        format!("process {pid} ({})", details.join(", "))
    }
}
