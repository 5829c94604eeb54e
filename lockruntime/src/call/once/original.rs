//! The value of a replay test's `returning`, for the comparison that a first call makes.
//!
//! A first call has the value and its copy at once. The test only learns the function's type when
//! the sample reads the JSON, so it keeps what the comparison needs until then.

use std::any::type_name;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest::Digest;
use super::json;

#[derive(Debug)]
pub(crate) struct Original {
    type_name: &'static str,
    variant: u64,
    digest: Digest,
    unordered: Digest,
    /// What a call would store.
    pub(crate) json: String,
}

impl Original {
    pub(crate) fn of<T: Serialize>(value: &T) -> serde_json::Result<Self> {
        let (json, digest) = json::serialize(value)?;
        Ok(Self {
            type_name: type_name::<T>(),
            variant: hash_variant(value),
            digest,
            unordered: Digest::of_unordered(value)?,
            json: String::from_utf8_lossy(&json).into_owned(),
        })
    }

    /// Whether a call would store this value. Its function's type has read the `copy` from `json`,
    /// which lacks a handler's status.
    pub(super) fn comes_back_as<T: Serialize + DeserializeOwned>(
        &self,
        copy: &T,
        json: &[u8],
    ) -> bool {
        let stored_type = type_name::<T>();
        let given_type = self.type_name.replace('&', "");
        let after_status = given_type
            .strip_prefix('(')
            .and_then(|pair| Some(pair.strip_suffix(')')?.split_once(", ")?.1));
        if given_type == stored_type {
            // Only a value itself shows its variant, and no reference to it.
            let shows_variant = self.type_name == stored_type && !json::is_cow::<T>();
            let is_other_variant = shows_variant && self.variant != hash_variant(copy);
            !is_other_variant && self.has_content_of(copy)
        } else if json == b"null" {
            // A pair's JSON lacks the spaces with which a call keeps a lone `Some(())`.
            true
        } else if after_status == Some(stored_type) {
            json::read::<(u16, T)>(self.json.as_bytes()).is_ok_and(|it| self.has_content_of(&it))
        } else {
            // Another type, such as `json!` for a struct, has other names in its digest.
            Digest::of(copy).is_ok_and(|of_copy| of_copy.hidden >= self.digest.hidden)
        }
    }

    fn has_content_of<T: Serialize + DeserializeOwned>(&self, copy: &T) -> bool {
        let unordered = || Some(self.unordered);
        let json = self.json.as_bytes();
        json::has_same_content(self.digest, unordered, copy, json, json::read)
    }
}

/// Tells an enum's variants apart, where the enum's type can't be named.
pub(crate) fn hash_variant<T>(value: &T) -> u64 {
    let mut hasher = DefaultHasher::new();
    discriminant(value).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[test]
    fn a_value_beside_a_status_is_compared_too() {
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
        let copy: Booking = json::read(b"1").unwrap();
        let comes_back = |value| {
            Original::of(&(201, value))
                .unwrap()
                .comes_back_as(&copy, b"1")
        };
        assert!(comes_back(Booking::Charge(Charge(1))));
        assert!(!comes_back(Booking::Refund(Refund(1))));
    }
}
