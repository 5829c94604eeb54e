//! Values as JSON, so that a value comes back as it was, or not at all.
//!
//! A value can change on its way through JSON, which has one `null` for `None`, `Some(None)`,
//! `Some(())` and numbers that aren't finite. Its type can also drop a field when it is read. So
//! [`write`] reads the value back, and refuses it unless the copy [is the same](is_same).
//!
//! `Some(())` is the usual value with `mode = "skip"`, so a value that is `null` as a whole is kept: it has one space in front for each
//! `Some`. That is still valid JSON, so a reader that ignores the spaces gets `null`.

use std::any::type_name;
use std::mem::discriminant;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Visitor};
use serde::ser::{Error as _, Serialize};
use serde_json::{Error, Result};

use super::digest::Digest;
use crate::stored::LARGEST_VALUE;
use crate::telemetry;

/// A set of two members has the same order in this many copies once in 2⁶⁴ calls.
pub(super) const COPIES: usize = 64;

/// Warns if a retry won't get the value, because only this call knows its type and the cause.
pub(super) fn write<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>> {
    // Without serde's message, which may contain personal data.
    let warn = |cause: &str| warn_of_lost_value(type_name::<T>(), cause);
    let (json, digest) = serialize(value).inspect_err(|_| {
        warn("JSON can't represent it, as with a map whose keys are tuples; change the type");
    })?;
    // Such a value isn't stored anyway.
    if json.len() > LARGEST_VALUE {
        warn("its JSON is larger than 256 KiB; return a part of it, such as an id");
        return Ok(json);
    }
    match read::<T>(&json) {
        Ok(copy) if is_same(value, digest, &copy, &json, read) => Ok(json),
        // Replays fail until a deploy corrects the type, which can then read this JSON.
        Err(_) if digest.hidden == 0 => {
            warn("that type can't read its own JSON; the JSON is stored, so correct the type");
            Ok(json)
        }
        Ok(_) | Err(_) => {
            let cause = "it reads back from JSON as another value, as with a NaN, \
                         `#[serde(skip_deserializing)]` or `untagged` variants of one shape; return \
                         a type that reads all that it writes";
            warn(cause);
            Err(Error::custom(cause))
        }
    }
}

pub(crate) fn warn_of_lost_value(type_name: &str, cause: &str) {
    telemetry::advise(&format!(
        "a function with `once` has succeeded, but a retry gets `NoResult` instead of its \
         {type_name}, because {cause}"
    ));
}

/// The JSON of a value that may contain references, if [`read_without_lending`] returns it unchanged.
pub(crate) fn write_if_readable<T: Serialize + Deserialize<'static>>(value: &T) -> Option<Vec<u8>> {
    let (json, digest) = serialize(value).ok()?;
    let copy: T = read_without_lending(&json).ok()?;
    is_same(value, digest, &copy, &json, read_without_lending).then_some(json)
}

/// Whether `copy`, which `read` has made from `json`, is the `value` with this `digest`.
fn is_same<T: Serialize>(
    value: &T,
    digest: Digest,
    copy: &T,
    json: &[u8],
    read: fn(&[u8]) -> Result<T>,
) -> bool {
    // The variants of an untagged enum can serialize alike. A `Cow` always reads back as owned.
    if discriminant(value) != discriminant(copy) && !is_cow::<T>() {
        return false;
    }
    let unordered = || Digest::of_unordered(value).ok();
    has_same_content(digest, unordered, copy, json, read)
}

/// The part of [`is_same`] that only needs the value's digests.
pub(super) fn has_same_content<T: Serialize>(
    digest: Digest,
    unordered: impl FnOnce() -> Option<Digest>,
    copy: &T,
    json: &[u8],
    read: fn(&[u8]) -> Result<T>,
) -> bool {
    let Ok(of_copy) = Digest::of(copy) else {
        return false;
    };
    if of_copy == digest {
        return true;
    }
    if unordered() != Digest::of_unordered(copy).ok() {
        return false;
    }
    // Only the order within a text has changed. A set's order settles after one reading, or is
    // random in each. A date whose day and month change places does neither.
    let digest_of = |json: &[u8]| Digest::of(&read(json).ok()?).ok();
    let has_settled = serialize(copy).is_ok_and(|(json, _)| digest_of(&json) == Some(of_copy));
    has_settled || (0..COPIES).any(|_| digest_of(json).is_some_and(|other| other != of_copy))
}

pub(super) fn is_cow<T>() -> bool {
    let name = |full: &'static str| full.split('<').next();
    name(type_name::<T>()) == name(type_name::<std::borrow::Cow<'_, str>>())
}

pub(super) fn serialize<T: Serialize>(value: &T) -> Result<(Vec<u8>, Digest)> {
    let mut json = serde_json::to_vec(value)?;
    let digest = Digest::of(value)?;
    if json == b"null" {
        json.splice(..0, std::iter::repeat_n(b' ', digest.hidden));
    }
    Ok((json, digest))
}

pub(super) fn read<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    match Somes::of(json) {
        Some(somes) => T::deserialize(somes),
        None => serde_json::from_slice(json),
    }
}

/// Like [`read`], for any type that can be deserialized. It fails at a part such as a `&str`.
pub(crate) fn read_without_lending<T: Deserialize<'static>>(json: &[u8]) -> Result<T> {
    if let Some(somes) = Somes::of(json) {
        return T::deserialize(somes);
    }
    let mut deserializer = serde_json::Deserializer::from_reader(json);
    let value = T::deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

/// `null` inside of this many `Some`.
struct Somes(usize);

impl Somes {
    #[inline]
    fn of(json: &[u8]) -> Option<Self> {
        match json.strip_suffix(b"null") {
            Some(spaces @ [b' ', ..]) if spaces.trim_ascii().is_empty() => Some(Self(spaces.len())),
            _ => None,
        }
    }
}

impl<'de> Deserializer<'de> for Somes {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.0.checked_sub(1) {
            Some(rest) => visitor.visit_some(Self(rest)),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};
    use std::fmt::Debug;

    use serde::{Deserialize, Serialize};
    use serde_json::Value;

    use super::*;

    fn comes_back<T: Serialize + DeserializeOwned + Debug + PartialEq>(value: &T) {
        assert_eq!(&read::<T>(&write(value).unwrap()).unwrap(), value);
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Paid;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Outcome(Option<Paid>);

    #[test]
    fn a_value_that_is_null_as_a_whole_comes_back() {
        for value in [None, Some(None), Some(Some(()))] {
            comes_back(&value);
        }
        comes_back(&Outcome(Some(Paid)));
        comes_back(&Some(Value::Null));
        assert_eq!(
            serde_json::from_slice::<Option<()>>(&write(&Some(())).unwrap()).unwrap(),
            None
        );
    }

    #[test]
    fn a_value_that_would_come_back_changed_is_refused() {
        assert!(write(&vec![Some(())]).is_err());
        assert!(write(&(1, Some(None::<u8>))).is_err());
        assert!(write(&BTreeMap::from([(1, Outcome(Some(Paid)))])).is_err());
        assert!(write(&Ok::<_, u8>(Some(Value::Null))).is_err());
        for number in [f64::NAN, f64::INFINITY] {
            assert!(write(&number).is_err());
            assert!(write(&Some(number)).is_err());
            assert!(write(&vec![Some(number)]).is_err());
        }
    }

    #[derive(Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
    struct Model {
        #[serde(skip_deserializing)]
        id: u64,
        cents: u64,
    }

    #[test]
    fn a_value_that_loses_a_field_when_it_is_read_is_refused() {
        let model = |id| Model { id, cents: 990 };
        assert!(write(&model(7)).is_err());
        assert!(write(&HashMap::from([(1, vec![model(0), model(7)])])).is_err());
        comes_back(&model(0));
    }

    #[test]
    fn a_value_whose_fields_change_places_is_refused() {
        #[derive(Serialize, Deserialize)]
        struct Transfer {
            #[serde(rename(deserialize = "to"))]
            from: u8,
            #[serde(rename(deserialize = "from"))]
            to: u8,
        }
        assert!(write(&Transfer { from: 1, to: 2 }).is_err());
    }

    #[test]
    fn a_value_that_is_read_as_another_variant_is_refused() {
        #[derive(Serialize, Deserialize)]
        struct Charge(u8);
        #[derive(Serialize, Deserialize)]
        struct Refund(u8);
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Booking {
            Charge(Charge),
            Refund(Refund),
        }
        assert!(write(&Booking::Charge(Charge(1))).is_ok());
        assert!(write(&Booking::Refund(Refund(1))).is_err());
    }

    #[test]
    fn an_untagged_variant_with_the_shape_of_an_earlier_one_is_refused() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(untagged)]
        enum Outcome {
            Paid(String),
            Declined(String),
            Charged { id: u32 },
            Refunded { id: u32 },
        }
        comes_back(&Outcome::Paid("r-1".to_owned()));
        comes_back(&Outcome::Charged { id: 1 });
        for twin in [Outcome::Declined("r-1".into()), Outcome::Refunded { id: 1 }] {
            assert!(write(&twin).is_err() && write_if_readable(&twin).is_none());
        }
    }

    #[test]
    fn a_borrowed_cow_comes_back() {
        comes_back(&std::borrow::Cow::Borrowed("paid"));
    }

    /// Defines a type that is written as one text.
    macro_rules! as_text {
        ($name:ident($inner:ty), $write:expr, $read:expr) => {
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            #[serde(into = "String", from = "String")]
            struct $name($inner);

            impl From<$name> for String {
                fn from(value: $name) -> Self {
                    let write: fn($inner) -> Self = $write;
                    write(value.0)
                }
            }

            impl From<String> for $name {
                fn from(text: String) -> Self {
                    let read: fn(&str) -> $inner = $read;
                    Self(read(&text))
                }
            }
        };
    }

    as_text!(
        Scopes(HashSet<String>),
        |set| Vec::from_iter(set).join(" "),
        |text| text.split_whitespace().map(String::from).collect()
    );

    #[test]
    fn a_set_or_map_that_is_written_as_one_text_comes_back() {
        as_text!(
            Embedded(HashMap<String, u32>),
            |map| serde_json::to_string(&map).unwrap(),
            |text| serde_json::from_str(text).unwrap()
        );
        as_text!(Flags(Vec<char>), String::from_iter, |text| {
            Vec::from_iter(std::collections::BTreeSet::from_iter(text.chars()))
        });
        assert!(write(&Flags(vec!['w', 'r'])).is_ok());
        for count in [0, 1, 2, 3, 6, 500] {
            for _ in 0..20 {
                let words = (0..count).map(|number| format!("s{number}"));
                comes_back(&Scopes(words.clone().collect()));
                comes_back(&vec![Embedded(words.zip(0..).collect())]);
            }
        }
    }

    #[test]
    fn a_text_that_changes_when_it_is_read_is_refused() {
        as_text!(Date([u8; 2]), |[a, b]| format!("{a}/{b}"), |text| {
            let (month, day) = text.split_once('/').unwrap();
            [day.parse().unwrap(), month.parse().unwrap()]
        });
        as_text!(Code(String), |text| text, str::to_lowercase);
        assert!(write(&Date([1, 2])).is_err());
        assert!(write(&Code("Ab".to_owned())).is_err());
        let scopes = Scopes((0..9).map(|number| number.to_string()).collect());
        assert!(write(&(scopes, Model { id: 7, cents: 1 })).is_err());
    }

    #[test]
    fn sets_and_maps_come_back_in_any_order() {
        let set = |start: u32| (start..start + 50).collect::<HashSet<_>>();
        let sets: HashMap<_, _> = (0..50).map(|key| (key, set(key))).collect();
        comes_back(&sets);
    }

    #[test]
    fn a_value_that_its_type_cannot_read_is_kept_for_a_corrected_type() {
        #[derive(Serialize, Deserialize)]
        struct User {
            id: u8,
            #[serde(skip_serializing)]
            _password: String,
        }
        let user = User {
            id: 1,
            _password: String::new(),
        };
        assert_eq!(write(&user).unwrap(), br#"{"id":1}"#);
    }

    #[test]
    fn a_type_that_tells_its_nulls_apart_is_stored() {
        fn present<'de, D: Deserializer<'de>>(
            from: D,
        ) -> std::result::Result<Option<Option<u8>>, D::Error> {
            Option::deserialize(from).map(Some)
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Patch {
            #[serde(
                default,
                deserialize_with = "present",
                skip_serializing_if = "Option::is_none"
            )]
            limit: Option<Option<u8>>,
        }
        for limit in [None, Some(None), Some(Some(1))] {
            comes_back(&Patch { limit });
        }
        comes_back(&(vec![None, Some(1.5)], (), u128::MAX, "null".to_owned()));
    }
}
