//! Finds the place where a type changes a stored value, for the replay test.
//!
//! The rule is that of an update, [`is_part_of`]. But an update keeps the stored text of what it
//! doesn't touch, while a retry gets what the type has made of it. So here a list must also keep its
//! order, unless that is random, and an integer must not become a float.

use super::json_text::JsonText;
use super::lossless::{is_part_of, keeps_all};

/// Describes the first part of `stored` that a retry wouldn't get. Each of the `copies` is that
/// value after the type has read and written it, and their differences show what is random.
pub(crate) fn find_change(stored: &str, copies: &[String]) -> Option<String> {
    let first = copies.first()?;
    let parsed = copies.iter().map(|copy| JsonText::parse(copy.as_bytes()));
    match (
        JsonText::parse(stored.as_bytes()),
        parsed.collect::<Option<Vec<_>>>(),
    ) {
        // The spaces before a lone `null` count its `Some`s.
        (Some(old), Some(copies)) if old.text != "null" => {
            find_change_at("", &old, &Vec::from_iter(&copies))
        }
        _ if keeps_all(stored.as_bytes(), first.as_bytes()) => None,
        _ => Some(format!("{stored:?} is read as {first:?}")),
    }
}

fn find_change_at(
    pointer: &str,
    stored: &JsonText<'_>,
    copies: &[&JsonText<'_>],
) -> Option<String> {
    let Some(first) = copies.first() else {
        return Some(format!("{} at {pointer:?} is lost", stored.text));
    };
    let find_in_parts = || {
        let by_name: Vec<_> = copies.iter().map(|copy| copy.parts_by_name()).collect();
        stored.parts.iter().find_map(|part| {
            let name = part.name.as_str();
            let same = by_name.iter().map_while(|parts| parts.get(name).copied());
            find_change_at(&format!("{pointer}/{name}"), part, &Vec::from_iter(same))
        })
    };
    let has_unique_names = stored.parts_by_name().len() == stored.parts.len();
    if stored.is_object() && first.is_object() && has_unique_names {
        return find_in_parts();
    }
    if stored.is_array() && first.is_array() && stored.parts.len() == first.parts.len() {
        let change = find_in_parts()?;
        let is_set = copies.iter().any(|copy| !has_same_order(first, copy));
        let is_kept = is_set && has_each_item(&stored.parts, &first.parts);
        return (!is_kept).then_some(change);
    }
    // As for the first call, a set or a map can be written as one text.
    let is_random_text =
        stored.text.starts_with('"') && copies.iter().any(|copy| copy.text != first.text);
    let is_kept = if is_random_text {
        sort_bytes(stored) == sort_bytes(first)
    } else {
        // A float would round the larger numbers of other results.
        is_part_of(stored, first) && (!is_integer(stored) || is_integer(first))
    };
    (!is_kept).then(|| format!("{} at {pointer:?} is read as {}", stored.text, first.text))
}

fn has_same_order(list: &JsonText<'_>, copy: &JsonText<'_>) -> bool {
    let mut pairs = list.parts.iter().zip(&copy.parts);
    pairs.all(|(item, other)| is_part_of(item, other))
}

/// Whether each stored item has its own item in the copy, which may have gained fields.
fn has_each_item(stored: &[JsonText<'_>], copy: &[JsonText<'_>]) -> bool {
    // An item with fewer fields could take the only match of one with more.
    let mut stored = Vec::from_iter(stored);
    stored.sort_by_key(|item| std::cmp::Reverse(item.text.len()));
    let mut left = Vec::from_iter(copy);
    left.sort_by_key(|item| item.text.len());
    stored.iter().all(|item| {
        let place = left.iter().position(|other| is_part_of(item, other));
        place.map(|place| left.remove(place)).is_some()
    })
}

fn sort_bytes(value: &JsonText<'_>) -> Vec<u8> {
    let mut bytes = value.normalize().into_bytes();
    bytes.sort_unstable();
    bytes
}

fn is_integer(value: &JsonText<'_>) -> bool {
    let digits = value.text.trim_start_matches('-');
    digits.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_random_order_may_change() {
        for (stored, copies, place) in [
            ("[3,1,2]", ["[1,2,3]", "[2,1,3]"], None),
            ("[3,1,2]", ["[1,2,3]", "[1,2,3]"], Some("/0")),
            ("[3,1,1]", ["[1,2,3]", "[2,1,3]"], Some("/0")),
            (
                "[[1,2],[4,3]]",
                ["[[2,1],[3,4]]", "[[1,2],[3,4]]"],
                Some("/1/0"),
            ),
            (
                r#"[{"a":1},{"a":1,"b":2}]"#,
                [
                    r#"[{"a":1,"b":2},{"a":1,"b":0}]"#,
                    r#"[{"a":1,"b":0},{"a":1,"b":2}]"#,
                ],
                None,
            ),
            (r#""a b""#, [r#""b a""#, r#""a b""#], None),
            (r#""a b""#, [r#""b a""#, r#""b a""#], Some("")),
            (r#""a b""#, [r#""b c""#, r#""c b""#], Some("")),
        ] {
            let change = find_change(stored, &copies.map(str::to_owned));
            assert_eq!(change.is_some(), place.is_some(), "{stored}: {change:?}");
            if let (Some(change), Some(place)) = (change, place) {
                assert!(change.contains(&format!("at {place:?}")), "{change}");
            }
        }
    }
}
