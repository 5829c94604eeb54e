//! Names of keys and channels on the server, and what a record contains about this process.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt::{self, Write};
use std::sync::Arc;

use crate::backend::Holder;
use crate::error::ConfigError;
use crate::key::LockKey;
use crate::net::lock_url::slipped;
use crate::os::clock;
use crate::token::ProcessId;

/// The names of a manager that needs none.
const DEFAULT_APP: &str = "app";
const DEFAULT_ENVIRONMENT: &str = "prod";

/// The prefix of all keys, and the constant fields of this process's records.
pub(crate) struct Naming {
    prefix: String,
    /// The id of this manager in the storage.
    pub(crate) process: ProcessId,
    /// The channel for handoff messages to this manager.
    pub(crate) channel: Arc<str>,
    pub(super) host_name: Arc<str>,
    process_name: Arc<str>,
    process_id: u32,
}

impl Naming {
    /// Each name comes with a description for errors.
    pub(crate) fn new(
        app: Option<(&str, String)>,
        environment: Option<(&str, String)>,
    ) -> Result<Self, ConfigError> {
        let app = app.map_or(Ok(DEFAULT_APP.to_owned()), checked)?;
        let environment = environment.map_or(Ok(DEFAULT_ENVIRONMENT.to_owned()), checked)?;
        let process_name = std::env::current_exe()
            .ok()
            .and_then(|path| {
                path.file_stem()
                    .map(|name| name.to_string_lossy().into_owned())
            })
            .unwrap_or_default();
        // two hosts may give the same host name and process id, and one process may have several managers
        let process = ProcessId::random();
        Ok(Self {
            prefix: format!("lib_lock:{app}:{environment}:"),
            process,
            channel: format!("lib_lock_wake:{app}:{environment}:{process}").into(),
            host_name: plain(&gethostname::gethostname().to_string_lossy()).into(),
            process_name: process_name.into(),
            process_id: std::process::id(),
        })
    }

    /// The error for a manager that shares its keys, and lacks the names in `missing`.
    pub(crate) fn refuse_missing(missing: &str, has_url: bool) -> ConfigError {
        let how = if has_url {
            "Add them to the URL, as in ?app=billing&env=staging, or set LOCK_APP and LOCK_ENV"
        } else {
            "Call the builder's .app(\"billing\").environment(\"staging\"), or set LOCK_APP and \
             LOCK_ENV; names in the URL of a client or of `backend_from_url` don't count"
        };
        ConfigError::new(format!(
            "the lock manager has no {missing}. Both names are part of every key, so that no other \
             service or environment gets this one's locks and results. {how}"
        ))
    }

    /// The prefix of all records' keys.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The record's full key.
    pub(crate) fn record(&self, key: &LockKey) -> Arc<str> {
        [&*self.prefix, key.as_str()].concat().into()
    }

    pub(crate) fn holder(&self, name_of: Cow<'static, str>, endless: bool) -> Holder {
        Holder {
            thread_id: task_number(),
            host_name: Arc::clone(&self.host_name),
            process_name: Arc::clone(&self.process_name),
            process_id: self.process_id,
            name_of,
            endless,
            created: clock::wall_time(),
        }
    }
}

/// The number of the current tokio task; 0 outside a task.
fn task_number() -> u64 {
    thread_local! {
        /// The task of this thread's last call. Formatting is slow, and a task often makes several calls in a row.
        static LAST: Cell<Option<(tokio::task::Id, u64)>> = const { Cell::new(None) };
    }
    let Some(id) = tokio::task::try_id() else {
        return 0;
    };
    if let Some((_, number)) = LAST.get().filter(|(last, _)| *last == id) {
        return number;
    }
    let mut number = Number(0);
    write!(number, "{id}").expect("a number takes whatever is written");
    LAST.set(Some((id, number.0)));
    number.0
}

/// Parses a task id from its `Display`, because tokio has no other way to get the number.
struct Number(u64);

impl fmt::Write for Number {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for digit in text.chars().filter_map(|digit| digit.to_digit(10)) {
            self.0 = self.0.wrapping_mul(10).wrapping_add(digit.into());
        }
        Ok(())
    }
}

pub(super) fn checked((what, name): (&str, String)) -> Result<String, ConfigError> {
    slipped::refuse_password(what, &name)?;
    let fits = !name.is_empty()
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'));
    if fits {
        Ok(name)
    } else {
        Err(ConfigError::new(format!(
            "the {what} {name:?} must be non-empty and contain only letters, digits, '.', '_' and \
             '-'"
        )))
    }
}

/// Replaces characters that separate the parts of a ticket's name.
fn plain(host: &str) -> String {
    host.chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-') {
                c
            } else {
                '_'
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_named_by_app_environment_and_key() {
        let new = || {
            let (app, environment) = ("App".to_owned(), "Env".to_owned());
            Naming::new(Some(("app", app)), Some(("environment", environment))).unwrap()
        };
        let naming = new();
        let key = LockKey::from_text("Boleto-11111", 512).unwrap();
        assert_eq!(&*naming.record(&key), "lib_lock:App:Env:Boleto-11111");
        assert!(naming.channel.starts_with("lib_lock_wake:App:Env:"));
        assert_ne!(naming.channel, new().channel);
    }

    #[test]
    fn odd_application_names_are_refused() {
        for name in ["", "a:b", "a b", "{a}", "ção"] {
            assert!(
                Naming::new(Some(("app", name.to_owned())), None).is_err(),
                "{name}"
            );
            assert!(
                Naming::new(None, Some(("environment", name.to_owned()))).is_err(),
                "{name}"
            );
        }
    }
}
