//! User and password that change while the program runs.

mod supplier;

use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::error::ConfigError;
use crate::net::lock_url::slipped;
use crate::os::clock;
pub(crate) use supplier::{NoCredentials, Supplied, Supplier};

/// How often a password file is read for the connections that are open.
const FILE_INTERVAL: Duration = Duration::from_secs(5);
/// A shorter password may be a word of any message, and replacing that would show the password.
const SHORTEST_SECRET: usize = 9;

/// For the message about a wrong password: a URL with `%41` in its password is valid, and means `A`.
pub(crate) const PERCENT: &str = "; in a URL, encode a % in the password as %25";

/// A username and password for the backend, with an optional expiry.
///
/// Return them from the function that you pass to
/// [`LockManagerBuilder::credentials`](crate::LockManagerBuilder::credentials). `Debug` shows
/// neither the username nor the password.
///
/// ```
/// use std::time::Duration;
///
/// use lockruntime::Credentials;
///
/// # let token = "";
/// let credentials = Credentials::new("payments", token).valid_for(Duration::from_mins(15));
/// ```
#[derive(Clone)]
#[must_use = "return the credentials from the callback passed to LockManagerBuilder::credentials"]
pub struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
    pub(crate) lasts: Option<Duration>,
}

impl Credentials {
    /// Creates credentials from a username and its password or token. With an empty username, this
    /// behaves like [`password`](Self::password).
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self {
            user: Some(user.into()).filter(|user| !user.is_empty()),
            password: password.into(),
            lasts: None,
        }
    }

    /// Creates credentials from a password or token, for the user in the URL.
    ///
    /// If the URL has no user, Redis uses `default`, and PostgreSQL uses the operating system's
    /// username.
    pub fn password(password: impl Into<String>) -> Self {
        Self::new("", password)
    }

    /// Sets how long the credentials are valid. The manager refreshes them after half of that time.
    pub fn valid_for(mut self, time: Duration) -> Self {
        self.lasts = Some(time);
        self
    }

    /// Like [`valid_for`](Self::valid_for), with the time at which the credentials expire.
    pub fn valid_until(self, end: SystemTime) -> Self {
        self.valid_for(end.duration_since(clock::wall_time()).unwrap_or_default())
    }

    /// Whether both have the same user and password.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.user == other.user && self.password == other.password
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("valid_for", &self.lasts)
            .finish_non_exhaustive()
    }
}

/// One call of a [`CredentialsSource`]. It stays on its thread.
type Call<'a> = Pin<Box<dyn Future<Output = Result<Credentials, String>> + 'a>>;

trait Function: Send + Sync {
    fn call(&self) -> Call<'_>;
}

impl<F, E> Function for F
where
    F: AsyncFn() -> Result<Credentials, E> + Send + Sync,
    E: fmt::Display,
{
    fn call(&self) -> Call<'_> {
        Box::pin(async { self().await.map_err(|error| format!("{error:#}")) })
    }
}

/// Where credentials come from: the application's function, or a file.
#[derive(Clone)]
pub(crate) struct CredentialsSource {
    /// What errors call it.
    pub(crate) name: String,
    /// How often to ask although no credentials expire.
    pub(crate) interval: Option<Duration>,
    function: Arc<dyn Function>,
}

impl CredentialsSource {
    /// `setting`: the builder's method that got the function.
    pub(crate) fn function<F, E>(setting: &str, function: F) -> Self
    where
        F: AsyncFn() -> Result<Credentials, E> + Send + Sync + 'static,
        E: fmt::Display,
    {
        Self {
            name: format!("the {setting} function {}", std::any::type_name::<F>()),
            interval: None,
            function: Arc::new(function),
        }
    }

    /// `parameter`: the URL's parameter that names the file. The error says why the file can't be used now.
    pub(crate) fn file(parameter: &str, path: &str) -> Result<Self, String> {
        let (name, path) = (format!("the {parameter} {path:?}"), PathBuf::from(path));
        let read = move || {
            let bytes =
                std::fs::read(&path).map_err(|error| format!("the file can't be read: {error}"))?;
            password_in(&text_of(bytes).ok_or("the file isn't valid UTF-8; save it as UTF-8")?)
        };
        drop(read().map_err(|reason| format!("{name} failed: {reason}"))?);
        Ok(Self {
            name,
            interval: Some(FILE_INTERVAL),
            function: Arc::new(async move || read()),
        })
    }

    /// The only source of a password that can change. `is_fixed`: the URL contains a password. `file`: the name of the URL's parameter
    /// for a password file, and its value.
    pub(crate) fn only(
        is_fixed: bool,
        (parameter, file): (&str, Option<&str>),
        function: Option<&Self>,
    ) -> Result<Option<Self>, ConfigError> {
        let twice = |one: &str, other: &str| {
            Err(ConfigError::new(format!(
                "the password is set twice, by {one} and by {other}; remove one of them"
            )))
        };
        match (file, function) {
            (Some(_), Some(function)) => twice(parameter, &function.name),
            (Some(_), None) if is_fixed => twice("the lock URL", parameter),
            (None, Some(function)) if is_fixed => twice("the lock URL", &function.name),
            (Some(path), None) => {
                let what = format!("lock URL's {parameter}");
                slipped::refuse_password_in_path(&what, path.as_ref())?;
                Self::file(parameter, path)
                    .map(Some)
                    .map_err(ConfigError::new)
            }
            (None, function) => Ok(function.cloned()),
        }
    }

    pub(crate) fn call(&self) -> Call<'_> {
        self.function.call()
    }
}

/// A message from outside, without this password.
pub(crate) fn without_secret(text: &str, password: &str) -> String {
    if password.len() < SHORTEST_SECRET {
        return text.to_owned();
    }
    text.replace(password, "<password>")
}

/// A file in UTF-8, or in UTF-16 with a byte order mark, which PowerShell writes.
fn text_of(bytes: Vec<u8>) -> Option<String> {
    let text = match bytes.as_chunks() {
        (pairs @ [[0xff, 0xfe], ..], []) => String::from_utf16(&Vec::from_iter(
            pairs.iter().copied().map(u16::from_le_bytes),
        ))
        .ok(),
        (pairs @ [[0xfe, 0xff], ..], []) => String::from_utf16(&Vec::from_iter(
            pairs.iter().copied().map(u16::from_be_bytes),
        ))
        .ok(),
        _ => String::from_utf8(bytes).ok(),
    };
    // UTF-16 without a mark is often valid UTF-8
    text.filter(|text| !text.contains('\0'))
}

/// The password in a file's text, without what editors and `echo` add.
fn password_in(text: &str) -> Result<Credentials, String> {
    let (password, rest) = text.split_once('\n').unwrap_or((text, ""));
    if !rest.trim().is_empty() {
        return Err("the file has several lines; it must contain only the password".to_owned());
    }
    match password
        .trim_start_matches('\u{feff}')
        .trim_end_matches('\r')
    {
        "" => Err("the file is empty".to_owned()),
        password => Ok(Credentials::password(password)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_shows_neither_user_nor_password() {
        let credentials = Credentials::new("SECRET", "SECRET").valid_for(Duration::from_secs(1));
        assert_eq!(
            format!("{credentials:?}"),
            "Credentials { valid_for: Some(1s), .. }"
        );
    }

    #[test]
    fn a_file_in_utf_16_is_read_by_its_mark_and_refused_without() {
        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let file = |text: &str| text_of(text.encode_utf16().flat_map(bytes).collect());
            let text = file("\u{feff}sénha\r\n").unwrap();
            assert_eq!(password_in(&text).unwrap().password, "sénha");
            assert_eq!(file("word"), None);
        }
    }

    #[test]
    fn a_file_holds_one_line_whose_spaces_count() {
        for text in ["a b ", "a b \n", "\u{feff}a b \r\n", "a b \n  \n"] {
            assert_eq!(password_in(text).unwrap().password, "a b ", "{text:?}");
        }
        assert_eq!(password_in("\n").unwrap_err(), "the file is empty");
        assert!(password_in("user\nword").unwrap_err().contains("lines"));
    }
}
