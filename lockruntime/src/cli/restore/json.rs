//! The report as one JSON object, which is written field by field.

use std::io::{self, Write};

use serde_json::{Map, Value, json};

use super::Plan;
use super::rules::Concern;
use super::tally::{COUNTS, Tally};
use crate::backend::export::Entry;
use crate::cli::render;
use crate::{key, report};

pub(super) fn write_plan(plan: &Plan<'_>, out: &mut dyn Write) -> io::Result<()> {
    write!(
        out,
        r#"{{"write":{},"source":{},"target":{},"warnings":{},"keys":["#,
        plan.writes,
        render::json(&plan.source),
        render::json(&plan.target.to_json()),
        render::json(&json!(plan.warnings)),
    )
}

pub(super) fn write_key(
    entry: &Entry,
    concern: &Concern,
    is_first: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let ((problem, _), reason) = concern.describe();
    let value = json!({
        "key": entry.key,
        "values": key::decode(&entry.key),
        "startedAt": report::start(entry.label.started),
        "problem": problem,
        "reason": reason,
    });
    let comma = if is_first { "" } else { "," };
    write!(out, "{comma}{}", render::json(&value))
}

pub(super) fn write_end(
    tally: &Tally,
    gaps: &[String],
    is_complete: bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut counts = Map::new();
    for (handled, name, _) in COUNTS {
        counts.insert(name.to_owned(), tally.count(handled).into());
    }
    writeln!(
        out,
        r#"],"counts":{},"gaps":{},"complete":{is_complete}}}"#,
        Value::Object(counts),
        render::json(&json!(gaps)),
    )
}
