//! Whether a probe can see the statements of the manager's other connections (invariant 7).

use super::{Verdict, problem};
use crate::backend::postgres::pool::Pool;
use crate::error::BackendError;

/// The server checks the permission before the probe's statement switches to the login role. A
/// setting for that role in this database overrides all others.
const VISIBILITY: &str = "
    SELECT nullif(concat_ws(' ',
        CASE WHEN NOT has_function_privilege('pg_stat_get_activity(integer)', 'EXECUTE')
             THEN format('GRANT EXECUTE ON FUNCTION pg_stat_get_activity TO %I;', current_user) END,
        CASE WHEN NOT current_setting('track_activities')::boolean
             THEN format('ALTER ROLE %I IN DATABASE %I SET track_activities = on;',
                         session_user, current_database()) END), '') AS fix";

pub(super) async fn check(pool: &Pool) -> Result<Verdict, BackendError> {
    let visibility = pool.row(VISIBILITY, Vec::new()).await?;
    Ok(match visibility.get::<Option<&str>>("fix")? {
        None => Ok("the role can see its running statements".to_owned()),
        Some(fix) => problem(format!(
            "the role can't see its running statements, so a slow commit looks like a dead \
             connection: connections pile up, and locks can be lost; a changed setting only \
             applies to new connections; as a superuser, run: {fix}"
        )),
    })
}
