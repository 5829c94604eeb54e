//! Asks the server whether it still works on another connection's statement (invariant 7).

use std::time::Duration;

use super::value::{Row, Value, odd};
use crate::error::BackendError;
use crate::os::clock::{self, Moment};

/// It looks as the role that has logged in, because a role that was set doesn't see that one's statements. The function shows them even
/// if the view `pg_stat_activity` is revoked.
pub(super) const STILL_WORKING: &str = "
    SELECT CASE WHEN set_config('role', 'none', true) <> '' AND current_setting('track_activities')::boolean THEN EXISTS (
        SELECT FROM pg_stat_get_activity(NULL) WHERE state = 'active' AND starts_with(query, $1)
        AND wait_event_type IS DISTINCT FROM 'Client' AND query_start <= clock_timestamp() - $2 * interval '1 second') END AS working";
pub(super) const STILL_HANGS: &str = "an earlier request still hangs; check the server's disk, its synchronous replicas, and pg_stat_activity";
/// If the server doesn't tell, a statement counts as running for this long. A slow commit must
/// get through, but a dead connection has to be replaced too.
const BLIND_WAIT: Duration = Duration::from_secs(2);

/// A connection that has had no reply.
#[derive(Clone, Copy)]
pub(super) struct Silent<'a> {
    /// The comment that its statements start with.
    pub(super) tag: &'a str,
    pub(super) since: Moment,
}

impl Silent<'_> {
    pub(super) fn may_be_working(self, is_working: Option<bool>) -> bool {
        is_working.unwrap_or_else(|| clock::now() < self.since + BLIND_WAIT)
    }
}

/// The arguments of [`STILL_WORKING`], for a statement with this comment and of at least this age.
pub(super) fn arguments(tag: &str, seconds: u64) -> Vec<Value> {
    vec![Value::text(tag), Value::number(seconds)]
}

/// `None` if the role may not look, or the server doesn't track statements.
pub(super) fn read(reply: Result<Vec<Row>, BackendError>) -> Result<Option<bool>, BackendError> {
    match reply {
        Err(error) if !error.kind().is_transient() => Ok(None),
        rows => rows?.pop().ok_or_else(|| odd("row"))?.get("working"),
    }
}
