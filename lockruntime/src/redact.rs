//! Controls which part of a key is shown.

use std::sync::Arc;

use sha2::{Digest, Sha256};

/// Controls which part of a key appears in logs, spans, error messages and HTTP responses. Keys can
/// contain personal data, such as a tax number.
///
/// The whole key is always visible in the backend, in `lockctl`, in the dashboard, in
/// [`LockError::key`] and in the `Display` of a [`LockKey`](crate::LockKey).
///
/// [`LockError::key`]: crate::LockError::key
///
/// ```
/// use lockruntime::{LockManager, Redact};
///
/// let locks = LockManager::builder().url("memory://").redact(Redact::VALUES).build()?;
/// # Ok::<(), lockruntime::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Redact {
    show: Show,
    in_problems: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Show {
    All,
    Template,
    TemplateAndHash,
}

impl Redact {
    /// Shows the whole key. This is the default.
    pub const NOTHING: Self = Self::of(Show::All);
    /// Shows the template instead of the key: `boleto:<id>`. For a lock without a
    /// [template](crate::Key::template), shows nothing.
    pub const VALUES: Self = Self::of(Show::Template);
    /// Shows the template and twelve digits of the key's SHA-256, so that you can find all log lines about one key. The hash doesn't
    /// protect short values: an attacker can hash all possible values and compare the results.
    pub const HASH: Self = Self::of(Show::TemplateAndHash);

    const fn of(show: Show) -> Self {
        Self {
            show,
            in_problems: false,
        }
    }

    /// Also shows the key in HTTP error responses, in the JSON field `lock`. The key has the same form as in logs. By default, responses
    /// don't have this field.
    #[must_use]
    pub const fn in_problems(self) -> Self {
        Self {
            in_problems: true,
            ..self
        }
    }

    /// What to show of this key. `None` if all of it is shown, except in HTTP responses.
    pub(crate) fn shown(self, key: &str, template: &str) -> Option<Arc<Shown>> {
        if self == Self::NOTHING {
            return None;
        }
        let text = match self.show {
            Show::All => key.to_owned(),
            Show::Template => template.to_owned(),
            Show::TemplateAndHash => {
                let mut hash = const_hex::encode(Sha256::digest(key.as_bytes()));
                hash.truncate(12);
                format!("{template}#{hash}")
            }
        };
        Some(Arc::new(Shown {
            text,
            hides: self.show != Show::All,
            in_problems: self.in_problems,
        }))
    }
}

impl Default for Redact {
    fn default() -> Self {
        Self::NOTHING
    }
}

/// What is shown of a key.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) text: String,
    /// The text isn't the key itself.
    pub(crate) hides: bool,
    /// It is also shown in HTTP responses.
    #[cfg_attr(
        not(feature = "web"),
        expect(dead_code, reason = "only the web features read it")
    )]
    pub(crate) in_problems: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(redact: Redact, key: &str) -> Option<String> {
        redact
            .shown(key, "boleto:<id>")
            .map(|shown| shown.text.clone())
    }

    #[test]
    fn each_setting_shows_what_it_says() {
        assert_eq!(text(Redact::NOTHING, "boleto:42"), None);
        assert_eq!(text(Redact::VALUES, "boleto:42").unwrap(), "boleto:<id>");
        let hash = text(Redact::HASH, "boleto:42").unwrap();
        assert!(
            hash.starts_with("boleto:<id>#") && hash.len() == 24,
            "{hash}"
        );
        assert_ne!(Some(hash), text(Redact::HASH, "boleto:43"));
        let open = text(Redact::NOTHING.in_problems(), "boleto:42");
        assert_eq!(open.unwrap(), "boleto:42");
    }
}
