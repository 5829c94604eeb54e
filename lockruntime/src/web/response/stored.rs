//! A response in the storage.
//!
//! Releases read each other's responses, so fields can only be added. Each byte of a header's value or of the body is stored as the
//! character with its number.

use serde::{Deserialize, Serialize};

/// A whole response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::web) struct StoredResponse {
    pub(super) status: u16,
    pub(super) headers: Headers,
    pub(super) content: String,
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    pub(super) trailers: Headers,
}

impl StoredResponse {
    /// A cookie is for one client, while every retry and every reader of the backend gets this.
    pub(in crate::web) fn without_cookies(mut self) -> Self {
        self.headers.remove("set-cookie");
        self.trailers.remove("set-cookie");
        self
    }
}

/// All that comes before the body.
#[derive(Debug)]
pub(in crate::web) struct Head {
    pub(in crate::web) status: u16,
    pub(in crate::web) headers: Headers,
}

/// Names in lower case, with their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(in crate::web) struct Headers(Vec<(String, String)>);

impl Headers {
    pub(in crate::web) fn new(
        headers: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
    ) -> Self {
        let headers = headers.into_iter();
        let texts = headers.map(|(name, value)| (name.as_ref().into(), to_text(value.as_ref())));
        Self(texts.collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(own, _)| own == name)?;
        Some(value)
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.retain(|(own, _)| own != name);
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// The headers in the types of a framework, without those that it refuses.
    pub(super) fn parse<N, V>(&self) -> impl Iterator<Item = (N, V)>
    where
        N: for<'a> TryFrom<&'a str>,
        V: TryFrom<Vec<u8>>,
    {
        self.0.iter().filter_map(|(name, value)| {
            Some((N::try_from(name).ok()?, V::try_from(to_bytes(value)).ok()?))
        })
    }
}

pub(super) fn to_text(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

pub(super) fn to_bytes(text: &str) -> Vec<u8> {
    text.chars().filter_map(|c| u8::try_from(c).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_survive() {
        let bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(to_bytes(&to_text(&bytes)), bytes);
    }
}
