//! Whether the role can end a connection that blocks a key: a paused holder's transaction, or a request that never arrived completely.

use super::{Verdict, problem};
use crate::backend::postgres::pool::Pool;
use crate::error::BackendError;

/// `login` and `role` differ after `ALTER ROLE login SET role = app`.
const RIGHTS: &str = "
    WITH own AS (SELECT DISTINCT unnest(ARRAY[session_user, current_user]) AS name)
    SELECT quote_ident(current_user) AS role,
           pg_has_role('pg_signal_backend', 'USAGE') AND pg_has_role('pg_read_all_stats', 'USAGE') AS ends_all,
           (SELECT string_agg(format('GRANT %s TO %I;', needed, name), ' ' ORDER BY needed, name) FROM own, LATERAL (VALUES
               ('EXECUTE ON FUNCTION pg_stat_get_activity', has_function_privilege(name, 'pg_stat_get_activity(integer)', 'EXECUTE')),
               ('SELECT ON pg_locks', has_table_privilege(name, 'pg_locks', 'SELECT')),
               ('EXECUTE ON FUNCTION pg_terminate_backend',
                has_function_privilege(name, 'pg_terminate_backend(integer, bigint)', 'EXECUTE'))
           ) rights (needed, has) WHERE NOT has) AS grants";

/// The other logins under which managers work as the same role, as with users that a vault leases.
const OTHER_LOGINS: &str = "
    SELECT string_agg(DISTINCT quote_ident(rolname), ', ') AS logins
    FROM pg_stat_get_activity(NULL) JOIN pg_roles r ON r.oid = usesysid JOIN pg_database d ON d.oid = datid
    WHERE datname = current_database() AND application_name = current_setting('application_name') AND NOT rolsuper
      AND pg_has_role(usesysid, current_user, 'MEMBER')
      AND NOT pg_has_role(session_user, usesysid, 'USAGE') AND NOT pg_has_role(current_user, usesysid, 'USAGE')";

const EFFECT: &str = "so a paused process can block a key for as long as its transaction is open";

pub(super) async fn check(pool: &Pool) -> Result<Verdict, BackendError> {
    let rights = pool.row(RIGHTS, Vec::new()).await?;
    if let Some(grants) = rights.get::<Option<&str>>("grants")? {
        return Ok(problem(format!(
            "the role can't find or terminate connections, {EFFECT}; as a superuser, run: {grants}"
        )));
    } else if rights.get("ends_all")? {
        return Ok(Ok(
            "the role can terminate other roles' connections".to_owned()
        ));
    }
    let others = pool.row(OTHER_LOGINS, Vec::new()).await?;
    let role: &str = rights.get("role")?;
    let Some(logins) = others.get::<Option<&str>>("logins")? else {
        return Ok(Ok(
            "the role can terminate connections of its own login role".to_owned(),
        ));
    };
    Ok(problem(format!(
        "the role can't terminate the connections of {logins}, {EFFECT}; as a superuser, run: \
         GRANT pg_signal_backend, pg_read_all_stats TO {role};"
    )))
}
