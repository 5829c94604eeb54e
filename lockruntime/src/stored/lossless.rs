//! Keeps an update from changing more of a stored value than its caller has asked for.
//!
//! It compares three texts: the *stored* JSON, that value as the caller's type has *rewritten* it
//! before the change, and the *changed* value. The type alone causes what differs between the first
//! two. [`keeps_all`] refuses that if it loses data, and [`restore_layout`] undoes the rest.

use std::collections::{BTreeMap, HashMap, VecDeque};

use super::json_text::JsonText;

/// Whether `rewritten` has every field and item of `stored`, with the same values. It may have more
/// fields, which a type with defaults adds.
pub(crate) fn keeps_all(stored: &[u8], rewritten: &[u8]) -> bool {
    if stored == rewritten {
        return true;
    }
    match (JsonText::parse(stored), JsonText::parse(rewritten)) {
        // The spaces before a lone `null` count its `Some`s.
        (Some(stored), Some(rewritten)) => stored.text != "null" && is_part_of(&stored, &rewritten),
        _ => false,
    }
}

pub(super) fn is_part_of(stored: &JsonText<'_>, rewritten: &JsonText<'_>) -> bool {
    let has_unique_names = stored.parts_by_name().len() == stored.parts.len();
    let has_each_part = || {
        let parts = rewritten.parts_by_name();
        let is_kept = |old: &JsonText<'_>| {
            let new = parts.get(old.name.as_str());
            new.is_some_and(|new| is_part_of(old, new))
        };
        stored.parts.iter().all(is_kept)
    };
    if stored.is_object() && rewritten.is_object() && has_unique_names {
        has_each_part()
    } else if stored.is_array() && rewritten.is_array() {
        // A `HashSet` writes its items in another order each time.
        stored.parts.len() == rewritten.parts.len()
            && (has_each_part() || sort(stored) == sort(rewritten))
    } else {
        stored.normalize() == rewritten.normalize()
    }
}

fn sort(array: &JsonText<'_>) -> Vec<String> {
    let mut texts: Vec<_> = array.parts.iter().map(JsonText::normalize).collect();
    texts.sort_unstable();
    texts
}

/// Returns `changed` with the stored order of fields and items, and the stored text of each unchanged part.
/// `None` if there is nothing to restore.
///
/// The function's own type can depend on both. An `IndexMap` has an order, serde can't read integer
/// keys in an enum's content before its tag, and a `RawValue` may be signed.
pub(crate) fn restore_layout(stored: &[u8], rewritten: &[u8], changed: &[u8]) -> Option<Vec<u8>> {
    let root = Origin {
        stored: &JsonText::parse(stored)?,
        rewritten: &JsonText::parse(rewritten)?,
    };
    let changed = JsonText::parse(changed)?;
    let mut origins = Origins::default();
    origins.add(root);
    let restored = origins.restore(&changed, Some(root));
    (restored != changed.text).then(|| restored.into_bytes())
}

/// One part of the value before the change.
#[derive(Clone, Copy)]
struct Origin<'a> {
    stored: &'a JsonText<'a>,
    rewritten: &'a JsonText<'a>,
}

impl<'a> Origin<'a> {
    /// The stored fields or items with what the type has made of each, in the rewritten order.
    /// Omits the fields that the type has added.
    fn parts(self) -> Vec<Self> {
        let by_name = self.stored.parts_by_name();
        let in_place = self.rewritten.parts.iter().filter_map(|rewritten| {
            let stored = *by_name.get(rewritten.name.as_str())?;
            is_part_of(stored, rewritten).then_some(Self { stored, rewritten })
        });
        let in_place: Vec<_> = in_place.collect();
        if !self.stored.is_array() || in_place.len() == self.stored.parts.len() {
            return in_place;
        }
        // A set has moved its items.
        let mut by_value: HashMap<_, VecDeque<_>> = HashMap::new();
        for item in &self.stored.parts {
            by_value
                .entry(item.normalize())
                .or_default()
                .push_back(item);
        }
        let moved = self.rewritten.parts.iter().filter_map(|rewritten| {
            let stored = by_value.get_mut(&rewritten.normalize())?.pop_front()?;
            Some(Self { stored, rewritten })
        });
        moved.collect()
    }

    /// The origin of each part of `changed`, if it has one.
    fn trace_parts(self, changed: &JsonText<'_>) -> Vec<Option<Self>> {
        if changed.is_array() && self.stored.is_array() {
            return trace_items(self.parts(), &changed.parts);
        }
        let parts = self.parts().into_iter();
        let by_name: HashMap<_, _> = parts.map(|it| (it.stored.name.as_str(), it)).collect();
        let names = changed.names().into_iter();
        names.map(|name| by_name.get(name).copied()).collect()
    }

    /// Each part's stored position by its stored name, unless the type keeps their order. In that
    /// case, another order is the caller's own change.
    fn lost_order(self) -> Option<HashMap<&'a str, usize>> {
        let positions: HashMap<_, _> = self.stored.names().into_iter().zip(0..).collect();
        let parts = self.parts().into_iter();
        let is_kept = parts.is_sorted_by_key(|part| positions.get(part.stored.name.as_str()));
        (!is_kept).then_some(positions)
    }
}

/// Pairs each item with an origin that has its text, preferably at its own index. The remaining
/// items have been changed, so they get the remaining origins in their order.
fn trace_items<'a>(origins: Vec<Origin<'a>>, items: &[JsonText<'_>]) -> Vec<Option<Origin<'a>>> {
    let mut traced = vec![None; items.len()];
    let mut unused = BTreeMap::new();
    let mut by_text: HashMap<_, VecDeque<_>> = HashMap::new();
    for (index, origin) in origins.into_iter().enumerate() {
        let text = origin.rewritten.text;
        match (items.get(index), traced.get_mut(index)) {
            (Some(item), Some(place)) if item.text == text => *place = Some(origin),
            _ => {
                unused.insert(index, origin);
                by_text.entry(text).or_default().push_back(index);
            }
        }
    }
    for (item, place) in items.iter().zip(&mut traced) {
        if place.is_none() {
            let index = by_text.get_mut(item.text).and_then(VecDeque::pop_front);
            *place = index.and_then(|index| unused.remove(&index));
        }
    }
    let mut unused = unused.into_values();
    let fill = |place: Option<_>| place.or_else(|| unused.next());
    traced.into_iter().map(fill).collect()
}

/// Recognizes the objects and arrays that the change has moved, as by removing an earlier item.
#[derive(Default)]
struct Origins<'a> {
    by_text: HashMap<&'a str, Origin<'a>>,
    by_names: HashMap<Vec<&'a str>, Origin<'a>>,
}

impl<'a> Origins<'a> {
    fn add(&mut self, origin: Origin<'a>) {
        if !origin.rewritten.parts.is_empty() {
            self.by_text.insert(origin.rewritten.text, origin);
        }
        if origin.rewritten.is_object() {
            self.by_names.insert(origin.rewritten.names(), origin);
        }
        for part in origin.parts() {
            self.add(part);
        }
    }

    /// The most similar origin. Among equals, that is the one `in_place`, which had the same path.
    fn find(&self, changed: &'a JsonText<'a>, in_place: Option<Origin<'a>>) -> Option<Origin<'a>> {
        let names = changed.names();
        in_place
            .filter(|origin| origin.rewritten.text == changed.text)
            .or_else(|| self.by_text.get(changed.text).copied())
            .or_else(|| in_place.filter(|origin| origin.rewritten.names() == names))
            .or_else(|| self.by_names.get(&names).copied())
            .or(in_place)
    }

    fn restore(&self, changed: &'a JsonText<'a>, in_place: Option<Origin<'a>>) -> String {
        let origin = self.find(changed, in_place);
        if let Some(Origin { stored, rewritten }) = origin
            && rewritten.text == changed.text
            && stored.normalize() == changed.normalize()
        {
            return stored.text.to_owned();
        }
        let old_parts = origin.map_or_else(Vec::new, |origin| origin.trace_parts(changed));
        let mut parts = Vec::new();
        for (index, part) in changed.parts.iter().enumerate() {
            let old = old_parts.get(index).copied().flatten();
            parts.push((part, self.restore(part, old), old));
        }
        let same_kind = origin.filter(|origin| origin.stored.is_array() == changed.is_array());
        match same_kind.and_then(Origin::lost_order) {
            // New parts come last.
            Some(positions) if !parts.is_empty() => parts.sort_by_key(|(_, _, old)| {
                let position = old.and_then(|old| positions.get(old.stored.name.as_str()));
                position.copied().unwrap_or(usize::MAX)
            }),
            _ if parts.iter().all(|(part, text, _)| part.text == text) => {
                return changed.text.to_owned();
            }
            _ => {}
        }
        changed.join(parts.into_iter().map(|(part, text, _)| (part, text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewritten_value_may_gain_fields_but_not_lose_or_alter_any() {
        for (stored, rewritten, is_kept) in [
            (r#"{"a":1,"b":"x"}"#, r#"{ "b": "\u0078", "a": 1 }"#, true),
            (r#"[{"a":-1.5e3}]"#, r#"[{"a":-1.5e3,"new":null}]"#, true),
            (r#"{"set":[1,2,3]}"#, r#"{"set":[3,1,2]}"#, true),
            (r#"["\"1\\",true]"#, r#"["\"1\\", true]"#, true),
            (r#"{"a":1,"tax":200}"#, r#"{"a":1}"#, false),
            (r#"{"a":1,"tax":null}"#, r#"{"a":1}"#, false),
            (
                r#"{"lines":[{"a":1,"tax":2}]}"#,
                r#"{"lines":[{"a":1}]}"#,
                false,
            ),
            (r#"{"amount":1}"#, r#"{"cents":1}"#, false),
            ("[1,1,2]", "[1,2]", false),
            ("[1,1,2]", "[1,2,2]", false),
            ("100000000000000000001", "1e20", false),
            ("0.1000000000000000000001", "0.1", false),
            ("1", r##""#1""##, false),
            (" null", "null", false),
            (r#"{"a":1,"a":2}"#, r#"{"a":2}"#, false),
            (r#"[{"a":1,"a":1}]"#, r#"[{"a":1}]"#, false),
            (r#"{"a":1,"a":2}"#, r#"{"a":1,"a":2,"b":[]}"#, false),
            ("[1.10,12,2.5e16,-0]", "[1.1,12.0,2.5e+16,-0.0]", true),
            ("[100,0.05,0e9]", "[1E2,5e-2,0]", true),
            ("[1.10]", "[11]", false),
            ("[10]", "[1]", false),
            ("[-1]", "[1]", false),
            ("[9007199254740993]", "[9007199254740992.0]", false),
            (
                "[1e99999999999999999999]",
                "[1e99999999999999999998]",
                false,
            ),
            ("[{}]", "[[]]", false),
        ] {
            let verdict = keeps_all(stored.as_bytes(), rewritten.as_bytes());
            assert_eq!(verdict, is_kept, "{stored} as {rewritten}");
        }
    }

    #[test]
    fn a_trip_through_value_only_alters_what_the_caller_has_changed() {
        use serde_json::{Value, json};

        let check = |stored: &str, change: fn(&mut Value), expected: &str| {
            let mut value: Value = serde_json::from_str(stored).unwrap();
            let rewritten = value.to_string();
            assert!(keeps_all(stored.as_bytes(), rewritten.as_bytes()));
            change(&mut value);
            let changed = value.to_string().into_bytes();
            let restored = restore_layout(stored.as_bytes(), rewritten.as_bytes(), &changed);
            assert_eq!(
                String::from_utf8(restored.unwrap_or(changed)).unwrap(),
                expected
            );
        };
        check(
            r#"{"z":1,"raw":{ "b": "\/é\"]", "a": [ ] },"s":"\u0078","e":"x"}"#,
            |value| value["e"] = Value::Null,
            r#"{"z":1,"raw":{ "b": "\/é\"]", "a": [ ] },"s":"\u0078","e":null}"#,
        );
        check(
            r#"[{"b":1,"a":2},{"a":2,"b":1},{"b":1,"a":2}]"#,
            |value| value[2]["a"] = json!(3),
            r#"[{"b":1,"a":2},{"a":2,"b":1},{"b":1,"a":3}]"#,
        );
        check(
            r#"[0,{"z":1,"a":2},{"y":1,"b":2}]"#,
            |value| {
                value.as_array_mut().unwrap().remove(0);
                value[1]["b"] = json!(3);
            },
            r#"[{"z":1,"a":2},{"y":1,"b":3}]"#,
        );
        check(
            r#"{"z":1,"old":{"type":1,"data":2},"b":2}"#,
            |value| value["a"] = value.as_object_mut().unwrap().remove("old").unwrap(),
            r#"{"z":1,"b":2,"a":{"type":1,"data":2}}"#,
        );
        check(r#"{"z":1,"a":2}"#, |value| *value = json!([1]), "[1]");
    }

    #[test]
    fn numbers_keep_their_spelling_and_a_sets_items_their_order() {
        for (stored, rewritten, changed, expected) in [
            ("[12.50,12]", "[12.5,12.0]", "[12.5,1.0]", "[12.50,1.0]"),
            ("[1,2,3]", "[1.0,2.0,3.0]", "[2.0,3.0]", "[2,3]"),
            ("[[2,1],7]", "[[1,2],7]", "[[1,2],0]", "[[2,1],0]"),
            ("[3,1,2]", "[1,2,3]", "[1,3]", "[3,1]"),
            ("[3,1,2]", "[1,2,3]", "[0,1,2,3]", "[3,1,2,0]"),
            (
                r#"[{"n":2.50,"e":"x"},{"n":1,"e":"y"}]"#,
                r#"[{"n":1.0,"e":"y"},{"n":2.5,"e":"x"}]"#,
                r#"[{"n":1.0,"e":"y"},{"n":2.5,"e":""}]"#,
                r#"[{"n":2.50,"e":""},{"n":1,"e":"y"}]"#,
            ),
        ] {
            assert!(keeps_all(stored.as_bytes(), rewritten.as_bytes()));
            let restored =
                restore_layout(stored.as_bytes(), rewritten.as_bytes(), changed.as_bytes());
            assert_eq!(String::from_utf8(restored.unwrap()).unwrap(), expected);
        }
    }

    #[test]
    fn a_types_new_fields_and_the_callers_own_order_are_kept() {
        for (stored, rewritten, changed) in [
            (r#"{"a":1}"#, r#"{"a":1,"b":0}"#, r#"{"a":1,"b":0}"#),
            (r#"{"z":1,"a":2}"#, r#"{"z":1,"a":2}"#, r#"{"a":2,"z":1}"#),
            ("[1,2,3]", "[1,2,3]", "[3,1]"),
            ("[1]", "[1]", " null"),
        ] {
            let restored =
                restore_layout(stored.as_bytes(), rewritten.as_bytes(), changed.as_bytes());
            assert_eq!(restored, None, "{stored} to {changed}");
        }
    }
}
