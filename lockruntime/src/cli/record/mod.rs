//! `record`: stores a result or a mark for each row of a CSV file.
//!
//! The whole file is checked before the first write, because a result is never replaced, and a
//! wrong key would leave its payment unprotected while the command reports success.

mod cells;
mod column;
mod file;
mod table;
mod template;

use std::collections::HashMap;
use std::collections::hash_map;

use serde_json::json;

use super::args::RecordArguments;
use super::restore::{Identity, Origin, Plan, Restore, refuse};
use super::{Outcome, Screen, advice};
use crate::backend::export::{Content, Entry};
use crate::key::LockKey;
use crate::manager::LockManager;
use crate::os::clock;
use crate::report;
use crate::stored::{MarkLabel, write_for_unknown_request};
use column::Column;
use table::Table;
use template::Template;

/// How many keys the report shows.
const SHOWN_KEYS: usize = 5;

/// The distinct rows of a file, in its order.
#[derive(Default)]
struct Rows {
    distinct: Vec<Row>,
    repeated: usize,
    header_line: usize,
    /// The rows above the header that aren't empty.
    title_rows: usize,
    /// About the first cell that a spreadsheet may have changed.
    warning: Option<String>,
}

struct Row {
    key: LockKey,
    json: Option<Vec<u8>>,
    /// Where the row starts in the file.
    offset: usize,
}

/// `lockctl record`.
pub(super) async fn record(
    target: &LockManager,
    arguments: &RecordArguments,
    screen: &mut Screen<'_>,
) -> Outcome {
    Identity::check_kind(target, "the target")?;
    let template = Template::parse(&arguments.template).map_err(refuse)?;
    let name = file::name_of(&arguments.file);
    let rows = file::read(&arguments.file)
        .and_then(|text| read_rows(&text, &template, arguments, target.key_limit()))
        .map_err(|why| refuse(format!("{name}: {why}")))?;
    let to = Identity::read(target, "the target").await?;
    let mut restore = Restore::start(target, describe(&name, &rows, arguments, &to), screen)?;

    // A file lacks the arguments' types, so it can't give a result its request's fingerprint.
    let entries = rows.distinct.into_iter().map(|row| Entry {
        key: row.key.to_string(),
        content: if arguments.interrupted {
            Content::Mark
        } else {
            Content::Stored(write_for_unknown_request(row.json.as_deref()))
        },
        label: MarkLabel::default(),
        is_running: false,
        ends: clock::now() + arguments.ttl,
    });
    restore.handle_all(entries).await;
    restore.handle_postponed(None).await;
    restore.finish(Vec::new()).await
}

fn read_rows(
    text: &str,
    template: &Template,
    arguments: &RecordArguments,
    key_limit: usize,
) -> Result<Rows, String> {
    let mut columns: Vec<_> = template.columns().collect();
    let mut seen: Vec<_> = columns.iter().map(|_| Column::default()).collect();
    columns.extend(arguments.value.as_deref().map(str::trim));
    let table = Table::find(text, &columns)?;
    let mut rows = Rows {
        header_line: table.header_line(),
        ..Rows::default()
    };
    let mut places = HashMap::new();
    let title_rows = table.for_each_row(|offset, cells| {
        let (ids, value) = cells.split_at(seen.len());
        let mut values = Vec::new();
        for ((cell, column), seen) in ids.iter().zip(&columns).zip(&mut seen) {
            let id = cells::read_id(cell).map_err(|why| format!("the column {column} {why}"))?;
            seen.add(id, offset);
            if rows.warning.is_none() && cells::may_be_reformatted(id) {
                rows.warning = Some(format!(
                    "line {} has the id {id}, which a spreadsheet may have rounded or \
                     reformatted, so make sure that your service writes it in the same way",
                    table.line_at(offset)
                ));
            }
            values.push(id);
        }
        let key = template.fill(&values, key_limit)?;
        let json = value.first().map(|cell| cells::read_value(cell.text));
        let json = json.transpose().map_err(|why| format!("the value {why}"))?;
        match places.entry(key.clone()) {
            hash_map::Entry::Vacant(place) => {
                place.insert(rows.distinct.len());
                rows.distinct.push(Row { key, json, offset });
            }
            hash_map::Entry::Occupied(place) => {
                let first = rows.distinct.get(*place.get());
                if let Some(first) = first.filter(|first| first.json != json) {
                    return Err(format!(
                        "{key} has another value on line {}, so it may have been paid twice; keep \
                         the row whose value its retries should get",
                        table.line_at(first.offset)
                    ));
                }
                rows.repeated += 1;
            }
        }
        Ok(())
    })?;
    rows.title_rows = title_rows;
    for (seen, column) in seen.iter().zip(&columns) {
        if let Some((offset, why)) = seen.find_doubt(column) {
            return Err(format!("line {}: {why}", table.line_at(offset)));
        }
    }
    if rows.distinct.is_empty() {
        return Err(format!(
            "there are no rows below the header on line {}; check the export that made this file",
            rows.header_line
        ));
    }
    Ok(rows)
}

fn describe<'a>(
    name: &str,
    rows: &Rows,
    arguments: &RecordArguments,
    target: &'a Identity,
) -> Plan<'a> {
    let first_keys = rows.distinct.iter().take(SHOWN_KEYS);
    let first_keys: Vec<_> = first_keys.map(|row| row.key.as_str()).collect();
    let shown: Vec<_> = first_keys.iter().map(|key| advice::word(key)).collect();
    let (stores, effect) = if arguments.interrupted {
        ("marks", "marks, which you then resolve")
    } else if arguments.value.is_some() {
        (
            "values",
            "results of unknown requests: retries don't run, and only get their row's value if \
             their function has no fingerprint",
        )
    } else {
        (
            "successes",
            "results without a value: retries don't run, and get the error \"Already done\"",
        )
    };
    let ttl = if report::is_forever(arguments.ttl) {
        "forever, so they never expire".to_owned()
    } else {
        format!("{} from now", humantime::format_duration(arguments.ttl))
    };
    let mut file = format!(
        "{name}, distinct keys: {}, repeated rows: {}",
        rows.distinct.len(),
        rows.repeated
    );
    if rows.title_rows > 0 {
        file += &format!(
            ", rows skipped as a title above line {}: {}",
            rows.header_line, rows.title_rows
        );
    }
    let mut warnings = Vec::from_iter(rows.warning.clone());
    if arguments.value.is_some() {
        warnings.push(report::UNKNOWN_REQUEST.to_owned());
    }
    Plan {
        origin: Origin::File,
        writes: arguments.write,
        wait: arguments.wait,
        target,
        lines: vec![
            ("from", file),
            ("first keys", shown.join("  ")),
            (
                "",
                "these, and the app and env below, must be exactly your service's".to_owned(),
            ),
            ("stores", effect.to_owned()),
            ("TTL", ttl),
        ],
        source: json!({
            "file": name,
            "headerLine": rows.header_line,
            "titleRows": rows.title_rows,
            "distinctKeys": rows.distinct.len(),
            "repeatedRows": rows.repeated,
            "firstKeys": first_keys,
            "stores": stores,
            "ttlMs": clock::millis_up(arguments.ttl),
            "neverExpires": report::is_forever(arguments.ttl),
        }),
        warnings,
    }
}
