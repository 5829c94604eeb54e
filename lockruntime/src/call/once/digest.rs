//! Compares a value with its copy, although its type needn't implement `PartialEq`.
//!
//! Two values have the same digest if their `Serialize` describes them in the same way. The order in
//! a map or a sequence doesn't count, because a `HashSet` changes it, and looks like a `Vec` to us.
//! Neither does the width of a number.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde::ser::{self, Serialize, Serializer};
use serde_json::{Error, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Digest {
    hash: u64,
    /// How many parts of the value JSON hides in a `null`.
    pub(super) hidden: usize,
    is_null: bool,
}

impl Digest {
    pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self> {
        Digester::Exact.digest(value)
    }

    /// Ignores the order within each text too, because a set or a map can be written as one text.
    pub(super) fn of_unordered<T: Serialize + ?Sized>(value: &T) -> Result<Self> {
        Digester::Unordered.digest(value)
    }

    fn new(content: impl Hash) -> Self {
        Self {
            hash: hash(content),
            hidden: 0,
            is_null: false,
        }
    }

    fn null(content: impl Hash) -> Self {
        Self {
            is_null: true,
            ..Self::new(content)
        }
    }

    fn inside(self, wrapper: impl Hash) -> Self {
        Self {
            hash: hash((wrapper, self.hash)),
            ..self
        }
    }
}

fn hash(content: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    hasher.finish()
}

/// Whether the order of a text's bytes counts.
#[derive(Clone, Copy)]
enum Digester {
    Exact,
    Unordered,
}

impl Digester {
    fn digest<T: Serialize + ?Sized>(self, value: &T) -> Result<Digest> {
        value.serialize(self)
    }

    fn digest_bytes(self, kind: u8, bytes: &[u8]) -> Digest {
        match self {
            Self::Exact => Digest::new((kind, bytes)),
            Self::Unordered => {
                let mut sorted = bytes.to_vec();
                sorted.sort_unstable();
                Digest::new((kind, sorted))
            }
        }
    }
}

macro_rules! integers {
    ($($method:ident($integer:ty))*) => {
        $(fn $method(self, number: $integer) -> Result<Digest> {
            self.serialize_i128(number.into())
        })*
    };
}

macro_rules! compounds {
    ($($kind:ident: $method:ident($($name:ident: $argument:ty),*) $label:expr;)*) => {
        $(type $kind = Parts;

        fn $method(self, $($name: $argument),*) -> Result<Parts> {
            Ok(Parts { digester: self, whole: Digest::new($label), place: 0 })
        })*
    };
}

impl Serializer for Digester {
    type Ok = Digest;
    type Error = Error;

    integers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
    }
    compounds! {
        SerializeSeq: serialize_seq(_length: Option<usize>) b'[';
        SerializeMap: serialize_map(_length: Option<usize>) b'{';
        SerializeTuple: serialize_tuple(_length: usize) b'(';
        SerializeTupleStruct: serialize_tuple_struct(name: &'static str, _length: usize) name;
        SerializeStruct: serialize_struct(name: &'static str, _length: usize) name;
        SerializeTupleVariant: serialize_tuple_variant(name: &'static str, index: u32, _variant: &'static str, _length: usize) (name, index);
        SerializeStructVariant: serialize_struct_variant(name: &'static str, index: u32, _variant: &'static str, _length: usize) (name, index);
    }

    fn serialize_i128(self, number: i128) -> Result<Digest> {
        Ok(Digest::new(number))
    }

    fn serialize_u128(self, number: u128) -> Result<Digest> {
        Ok(Digest::new(number))
    }

    fn serialize_f32(self, number: f32) -> Result<Digest> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<Digest> {
        // A type that reads `null` as a NaN returns one with other bits.
        let number = if number.is_nan() { f64::NAN } else { number };
        Ok(Digest {
            hash: hash(number.to_bits()),
            hidden: usize::from(!number.is_finite()),
            is_null: !number.is_finite(),
        })
    }

    fn serialize_bool(self, value: bool) -> Result<Digest> {
        Ok(Digest::new(value))
    }

    fn serialize_char(self, value: char) -> Result<Digest> {
        Ok(Digest::new(value))
    }

    fn serialize_str(self, text: &str) -> Result<Digest> {
        Ok(self.digest_bytes(b'"', text.as_bytes()))
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<Digest> {
        Ok(self.digest_bytes(b'b', bytes))
    }

    fn serialize_none(self) -> Result<Digest> {
        Ok(Digest::null(b'N'))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Digest> {
        let mut digest = self.digest(value)?.inside(b'S');
        digest.hidden += usize::from(digest.is_null);
        Ok(digest)
    }

    fn serialize_unit(self) -> Result<Digest> {
        Ok(Digest::null(()))
    }

    fn serialize_unit_struct(self, name: &str) -> Result<Digest> {
        Ok(Digest::null(name))
    }

    fn serialize_unit_variant(self, name: &str, index: u32, _: &str) -> Result<Digest> {
        Ok(Digest::new((name, index)))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &str,
        value: &T,
    ) -> Result<Digest> {
        Ok(self.digest(value)?.inside(name))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &str,
        index: u32,
        _: &str,
        value: &T,
    ) -> Result<Digest> {
        Ok(Digest {
            is_null: false,
            ..self.digest(value)?.inside((name, index))
        })
    }
}

/// Adds up the hashes of a value's parts, so that their order doesn't count.
struct Parts {
    digester: Digester,
    whole: Digest,
    /// The position in a tuple, or the hash of a map's last key.
    place: u64,
}

impl Parts {
    fn add(&mut self, part: Digest) {
        self.whole.hash = self.whole.hash.wrapping_add(part.hash);
        self.whole.hidden += part.hidden;
    }

    /// Without another hash, moving a part from one inner list to the next would keep the sum.
    fn finish(self) -> Digest {
        self.whole.inside(())
    }
}

macro_rules! parts {
    ($kind:ident, $($methods:tt)*) => {
        impl ser::$kind for Parts {
            type Ok = Digest;
            type Error = Error;

            $($methods)*

            fn end(self) -> Result<Digest> {
                Ok(self.finish())
            }
        }
    };
}

macro_rules! tuples {
    ($($kind:ident: $method:ident)*) => {$(
        parts! { $kind,
            fn $method<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<()> {
                self.place += 1;
                self.add(self.digester.digest(part)?.inside(self.place));
                Ok(())
            }
        }
    )*};
}

macro_rules! structs {
    ($($kind:ident)*) => {$(
        parts! { $kind,
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, part: &T) -> Result<()> {
                self.add(self.digester.digest(part)?.inside(name));
                Ok(())
            }
        }
    )*};
}

tuples! {
    SerializeTuple: serialize_element
    SerializeTupleStruct: serialize_field
    SerializeTupleVariant: serialize_field
}
structs! { SerializeStruct SerializeStructVariant }
parts! { SerializeSeq,
    fn serialize_element<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<()> {
        self.add(self.digester.digest(part)?);
        Ok(())
    }
}
parts! { SerializeMap,
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.place = self.digester.digest(key)?.hash;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<()> {
        self.add(self.digester.digest(part)?.inside(self.place));
        Ok(())
    }
}
