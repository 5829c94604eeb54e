//! A key as a program gives it to a manager.
//!
//! Text alone doesn't say which of its colons belong to a value, so `format!("order:{id}")` and the
//! attribute's `"order:<id>"` can be two keys. [`Key`] therefore offers no way back to a text, from
//! which [`raw`] would make that other key.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::escape::{push_escaped, shorten};
use super::filling::END_OF_DEBUG;
use super::{Filling, InvalidKey, LockKey, NO_TEMPLATE, placeholder};
use crate::os::clock::Moment;
use crate::os::mutex::lock;

/// Before 0.7, `key!` returned a `String`, which started with this if it was escaped already. A
/// program may still have such a text in its database or its queue.
const MARKER: &str = "\u{fdd0}\u{fdd1}\u{fdd2}";

/// A key for any method that takes one, created by [`key!`](crate::key!) or [`raw`].
///
/// You can clone, compare and hash it, but it has no text, because a method would escape that text
/// again, and lock another key. So a helper returns and takes this type, and to send a key to
/// another process, you send its values. `Debug` only shows the template. For your log, use those
/// values, or the [`LockKey`] of a guard or an error.
///
/// ```
/// use lockruntime::{Key, LockError, LockManager, key};
///
/// fn order_key(id: &str) -> Key {
///     key!("order:<id>")
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), LockError> {
/// let locks = LockManager::memory();
/// let key = order_key("urn:ord:7");
/// let guard = locks.lock(&key).acquire().await?;
/// assert_eq!(guard.key().as_str(), "order:urn%3Aord%3A7");
/// assert!(locks.snapshot(&key).await?.held.is_some());
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Key {
    /// Escaped, and only shortened if it is from a list.
    text: Result<Arc<str>, Arc<InvalidKey>>,
    template: &'static str,
    origin: Origin,
}

#[derive(Clone)]
enum Origin {
    Program,
    /// The backend has this key as it is, and its manager may have had a higher limit.
    List,
    ListOfMarks(Arc<ListedMark>),
}

/// What a list has said about the mark of a key.
pub(crate) struct ListedMark {
    pub(crate) remaining: Duration,
    pub(crate) ends: Moment,
    pub(crate) is_listed: bool,
}

/// Makes a key of any text, without treating a part of it as a value.
///
/// **Prefer [`key!`](crate::key!)**, which gives the same key as the attribute.
/// `raw(format!("order:{id}"))` is another key than `"order:<id>"` if `id` has a `:`, and an empty
/// `id` isn't refused. Use `raw` for a whole key from your configuration, and to keep a key that a
/// running service has built with `format!`.
///
/// ```
/// use lockruntime::{key, raw};
///
/// let id = 7;
/// assert_eq!(raw(format!("order:{id}")), key!("order:<id>"));
/// let id = "urn:ord:7";
/// assert_ne!(raw(format!("order:{id}")), key!("order:<id>"));
/// ```
///
/// Don't pass the text of a [`LockKey`] or of a list's entry, which is already escaped. Pass that
/// key or entry itself to the method, or use [`LockKey::from_listed`].
///
/// The method that gets the key returns [`LockError::InvalidKey`](crate::LockError::InvalidKey) if
/// the text is empty, has the `Debug` output of a [`Key`], or has the hidden marker with which `key!`
/// started some strings before 0.7.
#[must_use]
pub fn raw(text: impl AsRef<str>) -> Key {
    Key::of_text(text.as_ref())
}

impl Key {
    /// Sets the template, such as `"boleto:<id>"`, by which events, spans and metrics group locks.
    /// It doesn't change the key. A key from [`key!`](crate::key!) already has one.
    ///
    /// ```
    /// let key = lockruntime::raw(format!("boleto:{}", 42)).template("boleto:<id>");
    /// ```
    #[must_use]
    pub fn template(mut self, template: &'static str) -> Self {
        self.template = template;
        self
    }

    fn new(text: Result<String, InvalidKey>, template: &'static str) -> Self {
        Self {
            text: text.map(Arc::from).map_err(Arc::new),
            template,
            origin: Origin::Program,
        }
    }

    fn of_text(text: &str) -> Self {
        if !text.is_ascii() && text.contains(MARKER) {
            return Self::new(Err(InvalidKey::Marker), NO_TEMPLATE);
        }
        let mut filling = Filling::default();
        filling.text(text);
        Self::new(filling.into_whole_key(), NO_TEMPLATE)
    }

    /// The key of a list's entry, whose text a program may have changed.
    pub(crate) fn of_entry(text: &str, mark: Option<ListedMark>) -> Self {
        let Some(key) = LockKey::as_listed(text) else {
            return Self::new(Err(InvalidKey::NotListed), NO_TEMPLATE);
        };
        let mut key = key.into_key();
        if let Some(mark) = mark {
            key.origin = Origin::ListOfMarks(Arc::new(mark));
        }
        key
    }

    /// The key under a manager with this limit.
    #[inline]
    pub(crate) fn to_lock_key(&self, limit: usize) -> Result<LockKey, &InvalidKey> {
        let text = self.text.as_ref().map_err(Arc::as_ref)?;
        if text.len() > limit && matches!(self.origin, Origin::Program) {
            return Ok(LockKey::of_escaped(shorten(text, limit).into()));
        }
        Ok(LockKey::of_escaped(Arc::clone(text)))
    }

    pub(crate) fn label(&self) -> &'static str {
        self.template
    }

    pub(crate) fn listed_mark(&self) -> Option<&ListedMark> {
        match &self.origin {
            Origin::ListOfMarks(mark) => Some(mark),
            Origin::Program | Origin::List => None,
        }
    }

    /// This key, followed by more text.
    pub(crate) fn with_suffix(&self, suffix: &str) -> Self {
        let text = match &self.text {
            Ok(text) => {
                let mut text = text.to_string();
                push_escaped(&mut text, suffix, false);
                Ok(text)
            }
            Err(reason) => Err(InvalidKey::clone(reason)),
        };
        Self::new(text, self.template)
    }

    /// The name of a job or a leader with this key, which is a literal's own text. Labels are
    /// static, so each name is leaked once.
    pub(crate) fn name(&self) -> &'static str {
        static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
        let Ok(text) = &self.text else {
            return self.template;
        };
        let name = percent_decode_str(text).decode_utf8_lossy();
        let mut names = lock(&NAMES);
        if let Some(known) = names.get(&*name) {
            return known;
        }
        let leaked = name.into_owned().leak();
        names.insert(leaked);
        leaked
    }
}

/// Keys are equal if they name the same lock, whatever their templates are.
impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.text.cmp(&other.text)
    }
}

impl std::hash::Hash for Key {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({:?}{END_OF_DEBUG}", self.template)
    }
}

/// What every method with a key accepts.
///
/// | You have | Pass |
/// |---|---|
/// | A key with values | [`key!("boleto:<id>")`](crate::key!), or a reference to it |
/// | A fixed key | The literal, such as `"report"`, or any `&'static str` |
/// | A key from a guard, an error or a list | That [`LockKey`] or entry |
/// | Any other text | [`raw(text)`](raw) |
///
/// A literal isn't filled in, so one with a placeholder, such as `"boleto:<id>"`, makes the method
/// return [`LockError::InvalidKey`](crate::LockError::InvalidKey).
///
/// If the compiler says that a `&str` must live for `'static`, look at where that text comes from.
/// If it is from `key!`, change your helper's parameter to `&Key`. Otherwise wrap it in `raw`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` isn't a lock key",
    label = "expected `key!(\"…\")`, a string literal, or `raw(text)`",
    note = "a running service keeps a key from `format!`, or any other text, with \
            `lockruntime::raw(text)`. `key!` escapes its values, so switching to it can change the key",
    note = "a key from `key!` must stay that type, also through a helper: give the helper, field or \
            collection the type `lockruntime::Key`, and never replace that `key!` with `format!` \
            or `raw`",
    note = "for the text of a listed key, pass the list's entry or the `LockKey` itself, or \
            `LockKey::from_listed(text)`, because `raw` would escape it again",
    note = "in new code, write `lockruntime::key!(\"order:<id>\")`, which is the attribute's key"
)]
pub trait IntoKey: Clone {
    /// Converts this value to a key.
    fn into_key(self) -> Key;
}

#[diagnostic::do_not_recommend]
impl IntoKey for Key {
    fn into_key(self) -> Key {
        self
    }
}

#[diagnostic::do_not_recommend]
impl IntoKey for &'static str {
    fn into_key(self) -> Key {
        if placeholder::is_unfilled(self) {
            return Key::new(Err(InvalidKey::Placeholder), self);
        }
        Key::of_text(self)
    }
}

#[diagnostic::do_not_recommend]
impl IntoKey for LockKey {
    fn into_key(self) -> Key {
        Key {
            text: Ok(self.key),
            template: NO_TEMPLATE,
            origin: Origin::List,
        }
    }
}

#[diagnostic::do_not_recommend]
impl<K: IntoKey> IntoKey for &K {
    fn into_key(self) -> Key {
        self.clone().into_key()
    }
}

/// The key that `key!` is building.
#[derive(Debug)]
pub struct KeyText {
    template: &'static str,
    filling: Filling,
}

impl KeyText {
    /// Starts an empty key.
    #[must_use]
    pub fn new(template: &'static str) -> Self {
        let filling = Filling::default();
        Self { template, filling }
    }

    /// Adds text of the template.
    pub fn text(&mut self, text: &str) {
        self.filling.text(text);
    }

    pub(crate) fn value(&mut self, name: &str, value: &dyn Display) {
        self.filling.value(name, value);
    }

    /// Returns the key.
    #[must_use]
    pub fn finish(self) -> Key {
        Key::new(self.filling.into_whole_key(), self.template)
    }
}
