//! `schema`: prints the migrations for PostgreSQL.

use super::{Outcome, SUCCESS, Screen, Stop, USAGE_ERROR};
use crate::schema::{MIGRATIONS, Migration, WITHIN, script};

/// `lockctl schema`. Prints the migration with this number, or a statement that applies those that a database lacks.
pub(super) fn schema(number: Option<u16>, screen: &mut Screen<'_>) -> Outcome {
    let is_wanted = |migration: &&Migration| number.is_none_or(|number| number == migration.number);
    let wanted: Vec<_> = MIGRATIONS.iter().filter(is_wanted).collect();
    if wanted.is_empty() {
        let last = MIGRATIONS.len();
        let message = format!("no such migration; the number must be between 1 and {last}");
        return Err(Stop::Failed(message, USAGE_ERROR));
    }
    if screen.json {
        let describe = |Migration { number, name, sql }: &Migration| serde_json::json!({ "number": number, "name": name, "sql": sql });
        let all: Vec<_> = wanted.into_iter().map(describe).collect();
        writeln!(screen.out, "{}", serde_json::json!({ "migrations": all }))?;
    } else if let [migration] = wanted[..] {
        write!(screen.out, "{}", migration.sql)?;
    } else {
        write!(screen.out, "{}", script::script(None))?;
    }
    screen.out.flush()?;
    Ok(SUCCESS)
}

/// `lockctl schema --within`.
pub(super) fn within(screen: &mut Screen<'_>) -> Outcome {
    if screen.json {
        writeln!(screen.out, "{}", serde_json::json!({ "sql": WITHIN }))?;
    } else {
        write!(screen.out, "{WITHIN}")?;
    }
    screen.out.flush()?;
    Ok(SUCCESS)
}
