//! Judges one run of a sample against a recorded form. Each failure says how to make it pass.

use super::file::{self, Form};
use super::sample::{Outcome, Repair};
use crate::call::once::probe::{Place, ReadBack};
use crate::stored::changes::find_change;
use crate::stored::{LARGEST_VALUE, Mismatch, keeps_all};

const HOW_TO_RETIRE: &str = "Once no retry can ask for these results, delete their paragraph";
const HOW_TO_REPAIR: &str = "If this change is already in production, don't undo it. Add the \
                             repair of `lockruntime::guide::lasting_results`, and let the sample \
                             return that function's `Result`, which must then be `Ok`";

/// Says why a retry wouldn't get the old result, unchanged.
pub(super) fn check_retry(old: &Form, now: &Outcome) -> Result<(), String> {
    compare_key(old, now)?;
    compare_place(old, now)?;
    compare_ttl(old, now)?;
    if !old.header.fingerprint.is_empty() && now.call.header.fingerprint.is_empty() {
        return Err(
            "the fingerprint is gone, so any request with this key would get the result. Restore it"
                .to_owned(),
        );
    }
    if now.repair == Some(Repair::Served) {
        return Ok(());
    }
    let copies = compare_function(old, now)
        .and_then(|()| compare_fingerprint(old, now))
        .and_then(|()| read_value(old, now))
        .map_err(|cause| format!("{cause}. {HOW_TO_REPAIR}"))?;
    let expected = old.reads_as.as_ref().unwrap_or(&old.value);
    match find_change(expected, &copies).zip(copies.first()) {
        Some((change, json)) => Err(format!(
            "retries would get another value: {change}. Keep the type there, and a renamed field's \
             stored name with `#[serde(rename)]`. If you mean this change, add this line below \
             that result's `value`:\n{}",
            file::format_reads_as(json)
        )),
        None if old.has_fixed_order && !has_fixed_order(expected, &copies) => Err(
            "retries would get a list in a random order, as from a `HashSet`. Keep its type. If \
             its order means nothing, change that result's line `order` to `any`"
                .to_owned(),
        ),
        None => Ok(()),
    }
}

/// A copy on its own can't show that its order is random, so any other order counts as a change.
fn has_fixed_order(json: &str, copies: &[String]) -> bool {
    let mut each_alone = copies.chunks(1);
    each_alone.all(|copy| find_change(json, copy).is_none())
}

/// Says why another request wouldn't be refused the result in this line.
pub(super) fn check_refusal(line: usize, old: &Form, now: &mut Outcome) -> Result<(), String> {
    if now.call.key != old.key {
        return Err(format!(
            "the other request has the key {:?}, so it would run. Give it the sample's key, {:?}, \
             and only change its data",
            now.call.key, old.key
        ));
    }
    match now.repair {
        Some(Repair::Refused) => return Ok(()),
        Some(Repair::Served) => {
            return Err(format!(
                "the repair serves the result in line {line} to the other request. It must return \
                 an `Err` unless the stored fingerprint is the request's own, and may only compare \
                 an old form for a request that this form can express"
            ));
        }
        Some(Repair::Unknown) => {
            now.resume_panic();
            return Err(format!(
                "the sample reads the result in line {line} itself, so the test must see whether \
                 it serves the other request. Let the sample return the repair's `Result`"
            ));
        }
        None => {}
    }
    compare_function(old, now)?;
    if now.call.mismatch != Some(Mismatch::Fingerprint) {
        return Err(format!(
            "the other request gets the result in line {line}, because the fingerprint leaves out \
             what differs. Add that data to it; in a running service, with `fingerprint_extra`"
        ));
    }
    Ok(())
}

fn compare_key(old: &Form, now: &Outcome) -> Result<(), String> {
    if now.call.key == old.key {
        return Ok(());
    }
    Err(format!(
        "the key has changed from {:?} to {:?}, so a retry would run the function again. Restore \
         the key, or use both keys as in `lockruntime::guide::key_changes`, and let the sample \
         call the outer function. {HOW_TO_RETIRE}",
        old.key, now.call.key
    ))
}

fn compare_place(old: &Form, now: &Outcome) -> Result<(), String> {
    let steps = match (old.place, now.call.place) {
        // Unlike `within`, `transaction` also finds the results in the backend.
        (Place::Backend, Place::Database) if now.call.is_transaction => {
            if old.has_moved {
                return Ok(());
            }
            format!(
                "on an instance without `transaction`. Follow \"Adding it to a running service\" \
                 in `lockruntime::guide::within`. If no such instance will run beside this code, \
                 add this line to that result:\n{}",
                file::MOVED
            )
        }
        (Place::Backend, Place::Database) => format!(
            "with `within`. Keep a plain `once` around it as in `lockruntime::guide::key_changes`, \
             and let the sample call that function. {HOW_TO_RETIRE}"
        ),
        (Place::Database, Place::Backend) => format!(
            "without `within` or `transaction`. Keep that argument; with `transaction`, set \
             `copy_results` as in `lockruntime::guide::within`. {HOW_TO_RETIRE}"
        ),
        _ => return Ok(()),
    };
    Err(format!(
        "the result has moved between the backend and your database, so a retry would run the \
         function again {steps}"
    ))
}

fn compare_ttl(old: &Form, now: &Outcome) -> Result<(), String> {
    match old.ttl {
        Some(ttl) if now.call.ttl < ttl => Err(format!(
            "the TTL has dropped from {} to {}, so a later retry of a new result would run the \
             function again. Restore it. If no retry comes that late, delete that result's line \
             `ttl`, and record again",
            file::format_ttl(ttl),
            file::format_ttl(now.call.ttl)
        )),
        Some(_) | None => Ok(()),
    }
}

fn compare_function(old: &Form, now: &Outcome) -> Result<(), String> {
    if !matches!(now.call.mismatch, Some(Mismatch::Function(_))) {
        return Ok(());
    }
    let name = &old.header.name;
    let fix = if old.header.of_type == 0 {
        format!("`result_name = \"{name}\"`")
    } else {
        format!("`result_name = \"Type::{name}\"`, with the former name of its type for `Type`")
    };
    Err(format!(
        "the name of the function or its type has changed, so retries would get `NoResult`. Keep \
         the stored name with {fix}"
    ))
}

fn compare_fingerprint(old: &Form, now: &Outcome) -> Result<(), String> {
    if now.call.mismatch != Some(Mismatch::Fingerprint) {
        return Ok(());
    }
    Err(if old.request == now.request && old.extras != now.extras {
        format!(
            "the fingerprint's extras have changed from {} to {}, so retries would get \
             `OtherRequest`. A new extra must be `None` for earlier requests, and an old one must \
             keep its name and its type",
            old.extras, now.extras
        )
    } else {
        format!(
            "the fingerprint has changed from {} to {}, so retries would get `OtherRequest`. If \
             the sample call is the same as before, give the fingerprint its old names and types, \
             and add new data with `fingerprint_extra`, or as a field with \
             `#[serde(default, skip_serializing_if = \"…\")]`, where the default is the skipped value. \
             If your code hasn't changed, a dependency has: its update or a new feature can \
             change how a type serializes",
            old.request, now.request
        )
    })
}

fn read_value(old: &Form, now: &Outcome) -> Result<Vec<String>, String> {
    now.read_copies(&old.value).map_err(|cause| {
        format!(
            "the value can't be read any more, so retries would get `NoResult`: {cause}. Give a \
             new field `#[serde(default)]`, keep a stored name with `#[serde(rename)]`, and keep \
             the types of the other fields. A struct must stay a struct"
        )
    })
}

/// What today's code would store for the sample, if its function returned `value`.
pub(super) fn make_form(mut now: Outcome, value: &str) -> Result<Form, String> {
    if now.changes_original {
        return Err(
            "the value of `returning` reads back from JSON as another value, so a call wouldn't \
             store it, and its retries would get `NoResult`. Earlier results with this JSON would \
             be read as that other value. Return a type that reads all that it writes: no \
             `Some(None)`, NaN or `#[serde(skip_deserializing)]`, and no `untagged` variant that \
             an earlier one can read"
                .to_owned(),
        );
    }
    let unfit = |cause| {
        format!(
            "the value of `returning` isn't what the function stores: {cause}. Pass the `T` of its \
             `Result<T, E>` or `Json<T>`, or `(201, value)` with a status. For a whole response, see \
             `lockruntime::testing`"
        )
    };
    let copies = now.read_copies(value).map_err(unfit)?;
    let json = copies.first().cloned().unwrap_or_default();
    // `returning` may give a set as a list in any order.
    if !keeps_all(value.as_bytes(), json.as_bytes())
        && let Some(change) = find_change(value, &copies)
    {
        return Err(unfit(change));
    }
    if json.len() > LARGEST_VALUE && !matches!(now.value, Some(ReadBack::Opaque)) {
        return Err(
            "the value of `returning` is larger than 256 KiB, so a call wouldn't store it, and its \
             retries would get `NoResult`. Return a part of it, such as an id"
                .to_owned(),
        );
    }
    now.resume_panic();
    Ok(Form {
        key: now.call.key,
        place: now.call.place,
        has_moved: false,
        has_fixed_order: has_fixed_order(&json, &copies),
        ttl: Some(now.call.ttl),
        header: now.call.header,
        request: now.request,
        extras: now.extras,
        value: json,
        reads_as: None,
    })
}
