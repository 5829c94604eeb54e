//! Values as JSON, so that a value comes back as it was, or not at all.
//!
//! JSON has one `null` for `None`, `Some(None)`, `Some(())` and numbers that aren't finite. So [`write`] counts the parts of a value that
//! this hides. If there are any, it reads the value back, and refuses it unless the count is the same.
//!
//! `Some(())` is the usual value with `mode = "skip"`, so a value that is `null` as a whole is kept: it has one space in front for each
//! `Some`. Older versions ignore the spaces.

use serde::de::{DeserializeOwned, Deserializer, Visitor};
use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

pub(super) fn write<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>> {
    let mut json = serde_json::to_vec(value)?;
    let count = hidden(value)?;
    if count > 0 {
        if json == b"null" {
            json.splice(..0, std::iter::repeat_n(b' ', count));
        }
        if hidden(&read::<T>(&json)?)? != count {
            return Err(Error::custom(
                "this value can't be represented unambiguously in JSON",
            ));
        }
    }
    Ok(json)
}

pub(super) fn read<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    match json.strip_suffix(b"null") {
        Some(spaces @ [b' ', ..]) if spaces.trim_ascii().is_empty() => {
            T::deserialize(Somes(spaces.len()))
        }
        _ => serde_json::from_slice(json),
    }
}

/// `null` inside of this many `Some`.
struct Somes(usize);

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

/// How many parts of the value JSON hides in a `null`.
fn hidden<T: Serialize>(value: &T) -> Result<usize> {
    let mut count = Hidden(0);
    value.serialize(&mut count)?;
    Ok(count.0)
}

/// Counts what JSON hides. Each method returns whether its value is written as `null`.
struct Hidden(usize);

impl Hidden {
    fn count(&mut self, hidden: bool) -> bool {
        self.0 += usize::from(hidden);
        hidden
    }
}

macro_rules! plain {
    ($is_null:literal: $($method:ident($($argument:ty),*))*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<bool> {
            Ok($is_null)
        })*
    };
}

macro_rules! compound {
    ($($kind:ident: $method:ident($($argument:ty),*))*) => {
        $(type $kind = Self;

        fn $method(self, $(_: $argument),*) -> Result<Self> {
            Ok(self)
        })*
    };
}

impl Serializer for &mut Hidden {
    type Ok = bool;
    type Error = Error;

    plain! { true: serialize_none() serialize_unit() serialize_unit_struct(&'static str) }
    plain! { false:
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_unit_variant(&'static str, u32, &'static str)
    }
    compound! {
        SerializeSeq: serialize_seq(Option<usize>)
        SerializeTuple: serialize_tuple(usize)
        SerializeTupleStruct: serialize_tuple_struct(&'static str, usize)
        SerializeTupleVariant: serialize_tuple_variant(&'static str, u32, &'static str, usize)
        SerializeMap: serialize_map(Option<usize>)
        SerializeStruct: serialize_struct(&'static str, usize)
        SerializeStructVariant: serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_f32(self, number: f32) -> Result<bool> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<bool> {
        Ok(self.count(!number.is_finite()))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool> {
        let is_null = value.serialize(&mut *self)?;
        Ok(self.count(is_null))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<bool> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> Result<bool> {
        value.serialize(self).and(Ok(false))
    }
}

macro_rules! parts {
    ($($kind:ident: $($method:ident($($name:ty)?))+;)*) => {
        $(impl ser::$kind for &mut Hidden {
            type Ok = bool;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? part: &T) -> Result<()> {
                part.serialize(&mut **self).map(drop)
            })+

            fn end(self) -> Result<bool> {
                Ok(false)
            }
        })*
    };
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key() serialize_value();
    SerializeStruct: serialize_field(&'static str);
    SerializeStructVariant: serialize_field(&'static str);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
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
