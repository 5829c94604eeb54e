//! Decides whether a server has each write on its disk before it replies. `INFO` doesn't show that.
//!
//! `CONFIG GET` also reveals passwords, and hosts deny it, so a user can state the settings instead.
//! The statement only counts for a setting that the server hides.

use std::collections::HashMap;
use std::time::Duration;

use redis::{FromRedisValue, Pipeline, RedisError, Value};

use crate::backend::BackendError;
use crate::backend::redis::connect::SideConnection;
use crate::backend::redis::server_error;

/// Each setting, and the value that it needs.
const SETTINGS: [(&str, &str); 2] = [
    ("appendfsync", "always"),
    // With `yes`, the server skips its fsync while it writes a snapshot or rewrites its file.
    ("no-appendfsync-on-rewrite", "no"),
];

pub(crate) const SET_BOTH: &str =
    "run CONFIG SET appendfsync always and CONFIG SET no-appendfsync-on-rewrite no";
pub(crate) const SHOW_OR_STATE: &str = "give the user +config|get (if you \
    can't, verify yourself that the server has `appendfsync always` and \
    `no-appendfsync-on-rewrite no`, and state that with LOCK_APPENDFSYNC=always, or with \
    durability(Durability::AppendfsyncAlways) on the manager's builder)";

/// What is known of the [`SETTINGS`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fsync {
    /// The server shows the right values.
    Always,
    /// It hides a value, which the user has stated.
    Stated,
    /// It hides a value.
    Hidden,
    /// It shows these wrong settings.
    Later(String),
}

impl Fsync {
    /// Asks the server. `None` if there is no answer.
    pub(crate) async fn read(side: &mut SideConnection) -> Option<Self> {
        Self::try_read(side).await.ok()
    }

    /// Like [`read`](Self::read), but says why there is no answer.
    pub(super) async fn try_read(side: &mut SideConnection) -> Result<Self, BackendError> {
        let mut commands = Pipeline::new();
        // Redis 6.2 only takes one name at a time.
        for (name, _) in SETTINGS {
            commands.cmd("CONFIG").arg("GET").arg(name);
        }
        let replies = side.send(&commands, Duration::ZERO).await?;
        Self::decide(&replies.unwrap_or_default(), side.is_fsync_stated())
            .map_err(|error| server_error::failed(side.address(), error))
    }

    fn decide(replies: &[Value], is_stated: bool) -> Result<Self, RedisError> {
        let mut shown = HashMap::new();
        for reply in replies {
            // Hosts deny this command in many words, so only a known state of the server isn't a denial.
            if let Some(error) = server_error::in_reply(reply)
                && !server_error::is_withheld(&error)
                && server_error::message(&error).is_some_and(|text| server_error::is_known(&text))
            {
                return Err(error);
            }
            let settings = HashMap::<String, String>::from_redis_value_ref(reply);
            shown.extend(settings.unwrap_or_default());
        }
        let mut wrong = Vec::new();
        let mut hides_one = false;
        for (name, needed) in SETTINGS {
            match shown.get(name) {
                Some(value) if value == needed => {}
                Some(value) => wrong.push(format!("{name} {value}")),
                None => hides_one = true,
            }
        }
        Ok(if !wrong.is_empty() {
            Self::Later(wrong.join(", "))
        } else if !hides_one {
            Self::Always
        } else if is_stated {
            Self::Stated
        } else {
            Self::Hidden
        })
    }

    pub(crate) fn passes(&self) -> bool {
        matches!(self, Self::Always | Self::Stated)
    }

    pub(super) fn was_denied(&self) -> bool {
        matches!(self, Self::Hidden | Self::Stated)
    }
}

#[cfg(test)]
mod tests {
    use super::Fsync::{Always, Hidden, Later, Stated};
    use super::*;

    /// A setting with its value, an error, or nothing.
    fn reply(text: &str) -> Value {
        if text.starts_with('-') {
            return redis::parse_redis_value(format!("{text}\r\n").as_bytes()).unwrap();
        }
        let words = text.split_whitespace();
        Value::Array(words.map(|it| Value::BulkString(it.into())).collect())
    }

    #[test]
    fn a_statement_only_counts_for_what_the_server_hides() {
        let [always, everysec] = ["appendfsync always", "appendfsync everysec"];
        let [syncs, skips] = ["no", "yes"].map(|it| format!("no-appendfsync-on-rewrite {it}"));
        let later = |text: &str| [(); 2].map(|()| Some(Later(text.to_owned())));
        let denied = [Some(Hidden), Some(Stated)];
        for (replies, expected) in [
            ([always, &syncs], [Some(Always), Some(Always)]),
            ([everysec, &syncs], later(everysec)),
            ([always, &skips], later(&skips)),
            ([everysec, ""], later(everysec)),
            ([always, ""], denied.clone()),
            (["", ""], denied.clone()),
            (["-NOPERM no permissions"; 2], denied.clone()),
            (["-ERR unknown command 'CONFIG'"; 2], denied.clone()),
            (["-ERR Command is not available"; 2], denied.clone()),
            (["-BUSY a script is running"; 2], [None, None]),
            (["-ERR max number of clients reached"; 2], [None, None]),
        ] {
            let decide = |is_stated| Fsync::decide(&replies.map(reply), is_stated).ok();
            assert_eq!([false, true].map(decide), expected, "{replies:?}");
        }
    }
}
