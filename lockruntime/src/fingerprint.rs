//! The fingerprint of any value with `Serialize`.
//!
//! Each part of the value becomes a text that says where it ends, so different values have different texts. The fields of a struct and the
//! entries of a map are sorted, so a `HashMap` has the same text in every process. JSON wouldn't do: it has neither of these properties, and
//! refuses some maps and numbers. Fingerprints are stored, so the texts must not change.

use std::fmt::{self, Display};

use serde::ser::{self, Serialize, Serializer};

/// Returns the string that `fingerprint = value` compares in the attribute, for
/// [`OnceRequest::fingerprint`](crate::OnceRequest::fingerprint).
///
/// The order of a struct's fields and of a map's entries doesn't matter. The order of a list does.
/// serde treats a `HashSet` as a list, so use a `BTreeSet`.
///
/// ```
/// use lockruntime::fingerprint;
///
/// assert_eq!(fingerprint(&(100, Some("ACME")))?, fingerprint(&(100, Some("ACME")))?);
/// assert_ne!(fingerprint(&(100, Some("")))?, fingerprint(&(100, None::<&str>))?);
/// # Ok::<(), std::fmt::Error>(())
/// ```
///
/// # Errors
///
/// Fails if the value's own `Serialize` returns an error.
pub fn fingerprint<T: Serialize + ?Sized>(value: &T) -> Result<String, fmt::Error> {
    value.serialize(Text)
}

type Result<T = String, E = fmt::Error> = std::result::Result<T, E>;

struct Text;

fn part(kind: char, content: impl Display) -> String {
    let content = content.to_string();
    format!("{kind}{}:{content}", content.len())
}

/// A list, or a map whose parts are its entries.
struct Parts {
    variant: &'static str,
    parts: Vec<String>,
    is_map: bool,
}

impl Parts {
    fn push<T: Serialize + ?Sized>(&mut self, name: String, value: &T) -> Result<()> {
        self.parts.push(name + &fingerprint(value)?);
        Ok(())
    }

    fn finish(mut self) -> Result {
        if self.is_map {
            self.parts.sort_unstable();
        }
        let kind = if self.is_map { 'm' } else { 'l' };
        Ok(part(kind, part('v', self.variant) + &self.parts.concat()))
    }
}

macro_rules! scalars {
    ($($kind:literal: $($method:ident($ty:ty))+;)*) => {
        $($(fn $method(self, value: $ty) -> Result {
            Ok(part($kind, value))
        })+)*
    };
}

macro_rules! compounds {
    ($($kind:ident: $method:ident($($name:tt: $ty:ty),*) => ($variant:expr, $is_map:literal);)*) => {
        $(type $kind = Parts;

        fn $method(self, $($name: $ty),*) -> Result<Parts> {
            Ok(Parts { variant: $variant, parts: Vec::new(), is_map: $is_map })
        })*
    };
}

impl Serializer for Text {
    type Ok = String;
    type Error = fmt::Error;

    scalars! {
        'b': serialize_bool(bool);
        'n': serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128) serialize_f32(f32)
            serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128) serialize_f64(f64);
        's': serialize_char(char) serialize_str(&str);
    }
    compounds! {
        SerializeSeq: serialize_seq(_: Option<usize>) => ("", false);
        SerializeTuple: serialize_tuple(_: usize) => ("", false);
        SerializeTupleStruct: serialize_tuple_struct(_: &'static str, _: usize) => ("", false);
        SerializeTupleVariant: serialize_tuple_variant(_: &'static str, _: u32, variant: &'static str, _: usize) => (variant, false);
        SerializeMap: serialize_map(_: Option<usize>) => ("", true);
        SerializeStruct: serialize_struct(_: &'static str, _: usize) => ("", true);
        SerializeStructVariant: serialize_struct_variant(_: &'static str, _: u32, variant: &'static str, _: usize) => (variant, true);
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result {
        Ok(part('x', const_hex::encode(bytes)))
    }

    fn serialize_none(self) -> Result {
        Ok(part('o', ""))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        Ok(part('o', fingerprint(value)?))
    }

    fn serialize_unit(self) -> Result {
        Ok(part('u', ""))
    }

    fn serialize_unit_struct(self, _: &str) -> Result {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result {
        Ok(part('v', variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result {
        fingerprint(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result {
        Ok(part('l', part('v', variant) + &fingerprint(value)?))
    }
}

macro_rules! parts {
    ($($kind:ident: $method:ident($($name:ident)?);)*) => {
        $(impl ser::$kind for Parts {
            type Ok = String;
            type Error = fmt::Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<()> {
                self.push(String::new() $(+ &part('s', $name))?, value)
            }

            fn end(self) -> Result {
                self.finish()
            }
        })*
    };
}

parts! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name);
}

impl ser::SerializeMap for Parts {
    type Ok = String;
    type Error = fmt::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.push(String::new(), key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let key = self.parts.pop().unwrap_or_default();
        self.push(key, value)
    }

    fn end(self) -> Result {
        self.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use serde::Serialize;

    use super::*;

    #[derive(Serialize)]
    enum Method {
        Pix,
        Card(u8),
        Slip { number: u8 },
    }

    #[derive(Serialize)]
    struct Order {
        payee: Option<&'static str>,
        amount: u128,
        methods: [Method; 3],
    }

    #[test]
    fn the_text_of_a_value_never_changes() {
        let order = Order {
            payee: Some("ACME"),
            amount: 100,
            methods: [Method::Pix, Method::Card(1), Method::Slip { number: 2 }],
        };
        let methods = "l48:v0:v3:Pixl11:v4:Cardn1:1m20:v4:Slips6:numbern1:2";
        let text = format!("m98:v0:s5:payeeo7:s4:ACMEs6:amountn3:100s7:methods{methods}");
        assert_eq!(fingerprint(&order).unwrap(), text);
    }

    #[test]
    fn the_order_of_a_map_does_not_matter() {
        let entries = || (0..100_u8).map(|number| ((number, "key"), number));
        let sorted = fingerprint(&entries().collect::<BTreeMap<_, _>>()).unwrap();
        assert_eq!(
            fingerprint(&entries().collect::<HashMap<_, _>>()).unwrap(),
            sorted
        );
    }

    #[test]
    fn different_values_have_different_texts() {
        let texts = [
            fingerprint(&None::<()>),
            fingerprint(&Some(())),
            fingerprint(&Some(None::<()>)),
            fingerprint(&Some(f64::NAN)),
            fingerprint(&("a", "bc")),
            fingerprint(&("ab", "c")),
            fingerprint(&("as1:b", "c")),
            fingerprint(&(("a",), "bc")),
            fingerprint(&"1"),
            fingerprint(&1),
            fingerprint(&[1, 2]),
            fingerprint(&[2, 1]),
        ];
        let count = texts.len();
        assert_eq!(HashSet::from(texts.map(Result::unwrap)).len(), count);
    }
}
