//! Says which places of a value show their type. A place is a JSON pointer.

use std::collections::BTreeSet;
use std::mem::discriminant;

use serde_json::Value;

/// Every text here was written or checked by serde_json.
fn parse(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|_| Value::from(json))
}

/// The scalars, and the lists and objects that are empty. `name_item` gets an index in a list.
fn list_leaves(
    pointer: String,
    value: Value,
    name_item: fn(usize) -> String,
) -> Vec<(String, Value)> {
    let parts: Vec<(String, Value)> = match value {
        Value::Object(fields) if !fields.is_empty() => fields.into_iter().collect(),
        Value::Array(items) if !items.is_empty() => (0..).map(name_item).zip(items).collect(),
        Value::Object(_)
        | Value::Array(_)
        | Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_) => {
            return vec![(pointer, value)];
        }
    };
    let parts = parts.into_iter();
    parts
        .flat_map(|(name, part)| list_leaves(format!("{pointer}/{name}"), part, name_item))
        .collect()
}

/// The places whose type the value doesn't show.
pub(super) fn list_empty(json: &str) -> BTreeSet<String> {
    let leaves = list_leaves(String::new(), parse(json), |index| index.to_string()).into_iter();
    let empty = leaves.filter(|(_, leaf)| leaf.is_null() || leaf.is_array() || leaf.is_object());
    empty.map(|(pointer, _)| pointer).collect()
}

/// Whether `recorded` has a value of the same kind at each place of `json`. The values may differ,
/// because a sample can contain the time or a random id.
pub(super) fn has_all_places(recorded: &str, json: &str) -> bool {
    // A `HashSet` gives its items other indexes in each run.
    let list = |json| list_leaves(String::new(), parse(json), |_index| String::new());
    let known = list(recorded);
    list(json).iter().all(|(pointer, leaf)| {
        let mut known = known.iter();
        known.any(|(other, old)| other == pointer && discriminant(old) == discriminant(leaf))
    })
}

/// Whether this is how a whole HTTP response is stored.
pub(super) fn is_response(json: &str) -> bool {
    let value = parse(json);
    ["status", "headers", "content"]
        .iter()
        .all(|field| value.get(field).is_some())
}
