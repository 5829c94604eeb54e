//! `sweep`: deletes the expired rows of `within` and `transaction`.

use super::{Outcome, SUCCESS, Screen, Stop, USAGE_ERROR, database, render};

/// `lockctl sweep`.
pub(super) async fn sweep(database: Option<&str>, screen: &mut Screen<'_>) -> Outcome {
    let Some(url) = database else {
        let message = "no database specified; use --database \
                       postgres://user:password@host:5432/database, or set LOCK_DATABASE_URL";
        return Err(Stop::Failed(message.to_owned(), USAGE_ERROR));
    };
    let count = database::sweep(url).await?;
    if screen.json {
        let value = serde_json::json!({ "deleted": count });
        writeln!(screen.out, "{}", render::json(&value))?;
    } else {
        let rows = if count == 1 { "row" } else { "rows" };
        writeln!(screen.out, "deleted {count} expired {rows}")?;
    }
    Ok(SUCCESS)
}
