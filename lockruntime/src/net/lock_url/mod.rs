//! What all lock URLs have in common. Each backend reads the rest of its own URL.
//!
//! No message shows a part of a URL that may be a password. A password with `#`, `/`, `?`, `@` or `&` continues in another part of the URL.

pub(crate) mod slipped;
mod typed;

use std::fmt;

use crate::error::ConfigError;
pub(crate) use typed::{unquoted, url_alone};

/// A URL in its parts: `scheme://authority/path?parameters`. Only the parameters are decoded.
pub(crate) struct LockUrl {
    /// In lower case.
    pub(crate) scheme: String,
    /// `user:password@host:port,host:port`.
    pub(crate) authority: String,
    /// Empty, or with its first `/`.
    pub(crate) path: String,
    /// All but `app` and `env`.
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) app: Option<String>,
    pub(crate) environment: Option<String>,
    /// What follows the first `#`.
    pub(crate) fragment: Option<String>,
    /// The parameters whose values have an `@` that isn't escaped. An empty name stands for any other place behind the hosts.
    late_ats: Vec<String>,
}

impl LockUrl {
    /// `examples`: URLs that work, for errors. Call [`check`](Self::check) before you use a part.
    pub(crate) fn parse(text: &str, examples: &str) -> Result<Self, ConfigError> {
        let Some((scheme, rest)) = text.split_once("://") else {
            return Err(ConfigError::new(format!(
                "the lock URL has no scheme; use {examples}"
            )));
        };
        let of_jdbc = scheme.strip_prefix("jdbc:");
        let scheme = typed::scheme(of_jdbc.unwrap_or(scheme), examples)?;
        if rest.contains(char::is_control) {
            return Err(ambiguous("a line break or another control character"));
        }
        let (rest, fragment) = match rest.split_once('#') {
            Some((rest, fragment)) => (rest, Some(fragment.to_owned())),
            None => (rest, None),
        };
        let (authority, place) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (path, query) = place.split_once('?').unwrap_or((place, ""));
        let (login, hosts) = authority.split_at(authority.rfind('@').unwrap_or(0));
        let mut url = Self {
            scheme,
            // a list of hosts is often written with spaces
            authority: format!("{login}{}", hosts.replace(", ", ",")),
            path: path.to_owned(),
            parameters: Vec::new(),
            app: None,
            environment: None,
            fragment,
            late_ats: Vec::from_iter(path.contains('@').then(String::new)),
        };
        for pair in query.split('&').filter(|pair| pair.contains('@')) {
            let name = pair.split_once('=').map_or("", |(name, _)| name);
            url.late_ats.push(name.to_owned());
        }
        // the parser would read a `+` as a space
        let query = query.replace('+', "%2B");
        for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
            match &*name {
                "app" | "env" if value.is_empty() => {}
                "app" => url.app = Some(value),
                "env" => url.environment = Some(value),
                // what it means there; it comes first, because the URL's own `sslmode` overrides it
                "ssl" if of_jdbc.is_some() && matches!(&*value, "" | "true") => {
                    (url.parameters).insert(0, ("sslmode".to_owned(), "verify-full".to_owned()));
                }
                _ => url.parameters.push((name, value)),
            }
        }
        Ok(url)
    }

    /// SQLAlchemy adds its driver to the scheme, as in `postgresql+asyncpg`.
    pub(crate) fn is_of_postgres(&self) -> bool {
        matches!(
            self.scheme.split('+').next(),
            Some("postgres" | "postgresql")
        )
    }

    /// Removes these parameters if they have no value. Shells write an unset variable like this.
    pub(crate) fn ignore_empty(&mut self, names: &[&str]) {
        (self.parameters).retain(|(name, value)| !value.is_empty() || !names.contains(&&**name));
    }

    /// Refuses a `#`, at which a password would be cut off.
    pub(crate) fn check_fragment(&self) -> Result<(), ConfigError> {
        (self.fragment.as_ref()).map_or(Ok(()), |_| Err(ambiguous("a #")))
    }

    /// Refuses a URL in which a part of a password may have become a host, a path or a parameter, and hosts that can't be right.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.check_with_at_in(&[])
    }

    /// The same, but the values of these parameters may have an `@`.
    pub(crate) fn check_with_at_in(&self, names: &[&str]) -> Result<(), ConfigError> {
        self.check_fragment()?;
        if self.late_ats.iter().any(|name| !names.contains(&&**name)) {
            return Err(ambiguous("an @ after a / or a ?"));
        }
        if self.authority.matches('@').count() > 1 {
            return Err(ambiguous(
                "more than one @ (several hosts share one user and password)",
            ));
        }
        typed::check_hosts(self.login_and_hosts().1)
    }

    /// Whether a password parameter is part of something else. If that password has an `&`, its
    /// rest looks like another parameter.
    pub(crate) fn has_slipped_password(&self) -> bool {
        let names = [&self.app, &self.environment].into_iter().flatten();
        let values = self.parameters.iter().map(|(_, value)| value);
        let mut parts = names.chain(values).chain([&self.path]).map(String::as_str);
        parts.any(slipped::contains_password)
            || slipped::contains_password(self.login_and_hosts().1)
    }

    /// `user:password@` or nothing, and the hosts with their ports.
    pub(crate) fn login_and_hosts(&self) -> (&str, &str) {
        let hosts = self.authority.rfind('@').map_or(0, |at| at + 1);
        self.authority.split_at(hosts)
    }
}

impl fmt::Debug for LockUrl {
    /// The output leaves out the parts that may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockUrl")
            .field("scheme", &self.scheme)
            .finish_non_exhaustive()
    }
}

fn ambiguous(what: &str) -> ConfigError {
    ConfigError::new(format!(
        "the lock URL has {what}; in a user name, password or parameter, encode # as %23, / as \
         %2F, ? as %3F and @ as %40"
    ))
}

/// The error for a parameter that this URL can't have. `known`: the backend's own parameters. `may_be_secret`: another parameter has a
/// password, so this one may be its rest.
pub(crate) fn unknown_parameter(name: &str, known: &[&str], may_be_secret: bool) -> ConfigError {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    // Without its `=`, a password is part of the name.
    let lower = name.to_ascii_lowercase();
    let after_password = lower.split_once("password").map_or("", |(_, rest)| rest);
    let shown = if may_be_secret {
        "an unknown parameter after a password (encode an & in a password as %26)".to_owned()
    } else if !matches!(after_password, "" | "_file") {
        "an unknown parameter whose name may contain a password".to_owned()
    } else if name.bytes().all(is_plain) && name.len() <= 40 {
        format!("an unknown parameter {name:?}")
    } else {
        "a parameter that isn't name=value".to_owned()
    };
    let mut known = [&["app", "env"], known].concat();
    let last = known.pop().unwrap_or_default();
    let known = known.join(", ");
    ConfigError::new(format!(
        "the lock URL has {shown}; the supported parameters are {known} and {last}"
    ))
}

/// The value of the parameter `name` as a number.
pub(crate) fn number<T: std::str::FromStr>(value: &str, name: &str) -> Result<T, ConfigError> {
    let number = value.parse().ok();
    number.ok_or_else(|| ConfigError::new(format!("the lock URL's {name} must be a number")))
}

/// The error for a scheme whose feature is switched off.
pub(crate) fn without(scheme: &str, feature: &str) -> ConfigError {
    #![allow(dead_code, reason = "with all features, no scheme is switched off")]
    ConfigError::new(format!(
        "{scheme}:// requires lockruntime's feature `{feature}`; enable it in Cargo.toml"
    ))
}
