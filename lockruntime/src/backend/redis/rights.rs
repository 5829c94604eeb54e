//! Checks the user's rights before any lock is acquired, so that a lock that was acquired can also be released.
//!
//! Every new connection runs one script. The script tries each command that the locks' scripts call, on keys that no lock has, and
//! writes nothing.

use std::fmt;

use redis::{Cmd, RedisError, ServerErrorKind, Value};

use super::{keys, reply, server_error};
use crate::backend::BackendErrorKind;
use crate::health::Finding;

const SCRIPT: &str = include_str!("scripts/rights.lua");
/// The hash of no script. If the user may call scripts by hash, the server replies that this one doesn't exist.
const NO_SCRIPT: &str = "0000000000000000000000000000000000000000";

/// What every lock needs, but the server refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Missing {
    /// The rights that the user lacks, as in an ACL rule: `+command`, `~pattern` for keys, `&pattern` for channels.
    rights: Vec<String>,
    /// The commands that the server refuses to every user.
    commands: Vec<String>,
    prefix: String,
}

impl Missing {
    fn new(prefix: String) -> Self {
        Self {
            rights: Vec::new(),
            commands: Vec::new(),
            prefix,
        }
    }

    pub(super) fn kind(&self) -> BackendErrorKind {
        if self.rights.is_empty() {
            BackendErrorKind::Unsupported
        } else {
            BackendErrorKind::Permission
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let (rights, commands) = (self.rights.clone(), self.commands.clone());
        let mut findings = Vec::new();
        if !rights.is_empty() {
            findings.push(Finding::MissingRights { rights });
        }
        if !commands.is_empty() {
            findings.push(Finding::MissingCommands { commands });
        }
        findings
    }

    fn add(&mut self, command: &str, error_text: &str) {
        if server_error::kind_of_message(error_text) == BackendErrorKind::Unsupported {
            self.commands.push(command.to_uppercase());
        } else if names_keys(error_text) {
            self.rights.push(keys_right(&self.prefix));
        } else {
            self.rights.push(format!("+{}", command.to_lowercase()));
        }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.commands.is_empty() {
            write!(
                f,
                "the server doesn't support {}, which every lock needs: the command is renamed or \
                 disabled (rename-command), or a proxy doesn't support it",
                self.commands.join(" ")
            )?;
        }
        if self.rights.is_empty() {
            return Ok(());
        }
        if !self.commands.is_empty() {
            f.write_str("; and ")?;
        }
        write!(
            f,
            "the user lacks the ACL permissions {}; every lock needs {}",
            self.rights.join(" "),
            acl_line(&self.prefix)
        )?;
        if self.rights.iter().any(|right| right == "+wait") {
            f.write_str(", and confirm_replicas needs +wait")?;
        }
        Ok(())
    }
}

/// The result of the check.
#[derive(Default)]
pub(super) struct RightsCheck {
    /// The server's clock in milliseconds; `None` when the user may not read it.
    pub(super) now: Option<u64>,
    /// What locks can't work without.
    pub(super) missing: Option<Missing>,
    /// The missing right to publish handoff messages. Without it, waiters depend on heartbeats.
    pub(super) unpublished: Option<String>,
    /// The server refuses writes because it is a replica.
    pub(super) replica: bool,
}

impl RightsCheck {
    /// Adds a refused command that only some locks need.
    pub(super) fn add_missing(&mut self, command: &str, error_text: &str, channel: &str) {
        let none = || Missing::new(prefix_of(channel));
        let missing = self.missing.get_or_insert_with(none);
        missing.add(command, error_text);
    }

    /// Adds `INFO`, for a node of a quorum that has refused it, or whose reply has no `run_id`.
    pub(super) fn add_missing_info(&mut self, error_text: Option<&str>, channel: &str) {
        let none = || Missing::new(prefix_of(channel));
        let missing = self.missing.get_or_insert_with(none);
        match error_text {
            Some(error_text) => missing.add("info", error_text),
            None => missing.commands.push("INFO with run_id".to_owned()),
        }
    }
}

/// The two requests of the check: one calls a script by hash, the other runs the check's script.
pub(super) fn requests(record: &str, channel: &str) -> [Cmd; 2] {
    let probe = keys::of(record);
    let mut by_hash = redis::cmd("EVALSHA");
    // with a key, because a proxy may need one to choose the server
    by_hash.arg(NO_SCRIPT).arg(1).arg(&probe[..1]);
    let mut script = redis::cmd("EVAL");
    script.arg(SCRIPT).arg(probe.len()).arg(&probe[..]);
    script.arg(channel).arg("a").arg(1).arg("b");
    [by_hash, script]
}

/// Reads the replies to [`requests`]. Returns errors that aren't about rights.
pub(super) fn evaluate(
    channel: &str,
    by_hash: Result<Value, RedisError>,
    script: Result<Value, RedisError>,
) -> Result<RightsCheck, RedisError> {
    let mut check = RightsCheck::default();
    let mut missing = Missing::new(prefix_of(channel));
    for (command, reply) in [("evalsha", by_hash), ("eval", script)] {
        match reply {
            // the expected reply: calling by hash is allowed
            Err(error) if error.kind() == ServerErrorKind::NoScript.into() => {}
            // the cluster is moving these keys; a missing right is found with the first lock
            Err(error) if server_error::is_elsewhere(&error) => {}
            Err(error) => match server_error::message(&error) {
                // no right to a command would help
                Some(error_text) if server_error::is_about_database(&error_text) => {
                    return Err(error);
                }
                Some(error_text) if is_refused(&error_text) => missing.add(command, &error_text),
                Some(_) | None => return Err(error),
            },
            Ok(reply) => {
                let refusals = reply::refusals(&reply).unwrap_or_default();
                check.now = check.now.or(refusals.now);
                for (command, error_text) in refusals.refused {
                    if is_refused(&error_text) && command == "PUBLISH" {
                        check.unpublished = Some(channel_right("+publish", channel, &error_text));
                    } else if is_refused(&error_text) {
                        missing.add(&command, &error_text);
                    } else {
                        check.replica |= server_error::kind_of_message(&error_text)
                            == BackendErrorKind::ReadOnly;
                    }
                }
            }
        }
    }
    missing.rights.dedup();
    if !(missing.rights.is_empty() && missing.commands.is_empty()) {
        check.missing = Some(missing);
    }
    Ok(check)
}

/// The server's message, if the reply to the check's script shows that it refuses writes at the moment.
pub(super) fn refused_write(reply: &Value) -> Option<String> {
    let messages = reply::refusals(reply)?
        .refused
        .into_iter()
        .map(|(_, text)| text);
    messages
        .into_iter()
        .find(|text| server_error::refuses_writes(text))
}

/// Whether the command was refused whatever its arguments, to this user or to all.
fn is_refused(error_text: &str) -> bool {
    matches!(
        server_error::kind_of_message(error_text),
        BackendErrorKind::Permission | BackendErrorKind::Unsupported
    )
}

fn names_keys(error_text: &str) -> bool {
    error_text.contains(" key")
}

/// The missing right for `command` on a channel. The server's message shows whether the command or the channel was refused.
pub(super) fn channel_right(command: &str, channel: &str, error_text: &str) -> String {
    if error_text.contains("channel") {
        wake_right(&prefix_of(channel))
    } else {
        command.to_owned()
    }
}

/// `lib_lock:app:env:` of `lib_lock_wake:app:env:<process>`.
pub(super) fn prefix_of(channel: &str) -> String {
    let names = channel
        .strip_prefix("lib_lock_wake:")
        .and_then(|rest| rest.rsplit_once(':'))
        .map_or("", |(names, _)| names);
    format!("lib_lock:{names}:")
}

fn keys_right(prefix: &str) -> String {
    format!("~{prefix}* ~lib_mutex_queue:{{{prefix}*")
}

fn wake_right(prefix: &str) -> String {
    format!("&lib_lock_wake:{}*", prefix.trim_start_matches("lib_lock:"))
}

/// The rights of the user's ACL rule, after name and password.
fn acl_line(prefix: &str) -> String {
    format!(
        "{} {} +eval +evalsha +time +exists +get +getrange +set +pttl +pexpire +pexpireat +del +zadd +zcard +zrange +zrank +zrem +zremrangebyscore \
         +zscore +hset +hget +hdel +publish +subscribe +info",
        keys_right(prefix),
        wake_right(prefix)
    )
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    const CHANNEL: &str = "lib_lock_wake:app:prod:00ff";

    fn bulk(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    fn check(refused: &[(&str, &str)]) -> RightsCheck {
        let mut reply = vec![bulk("1796000000"), bulk("5000")];
        for (command, error_text) in refused {
            reply.extend([bulk(command), bulk(error_text)]);
        }
        evaluate(CHANNEL, Ok(Value::Nil), Ok(Value::Array(reply))).unwrap()
    }

    #[test]
    fn messages_of_all_server_versions_are_understood() {
        let missing = |error_text| {
            check(&[("HSET", error_text)])
                .missing
                .map(|missing| missing.rights)
        };
        let keys = keys_right("lib_lock:app:prod:");
        for (error_text, right) in [
            (
                "ACL failure in script: User w has no permissions to run the 'hset' command",
                Some("+hset"),
            ),
            (
                "The user executing the script can't run this command or subcommand",
                Some("+hset"),
            ),
            (
                "The user executing the script can't access at least one of the keys mentioned in the command arguments",
                Some(&*keys),
            ),
            ("ERR wrong number of arguments for 'hset' command", None),
            (
                "OOM command not allowed when used memory > 'maxmemory'.",
                None,
            ),
            (
                "ERR Wrong number of args calling Redis command from script",
                None,
            ),
        ] {
            assert_eq!(
                missing(error_text),
                right.map(|right| vec![right.to_owned()]),
                "{error_text}"
            );
        }
    }

    /// With `rename-command DEL ""` a lock could be acquired, but never released.
    #[test]
    fn a_disabled_command_is_missing() {
        for error_text in [
            "@user_script: 12: Unknown Redis command called from Lua script",
            "ERR Unknown Redis command called from script script: 5f0c, on @user_script:12.",
            "ERR This Redis command is not allowed from script script: 5f0c",
        ] {
            let missing = check(&[("DEL", error_text)]).missing.unwrap();
            assert_eq!(missing.commands, ["DEL"], "{error_text}");
            assert_eq!(missing.kind(), BackendErrorKind::Unsupported);
        }
        let disabled = || redis::parse_redis_value(b"-ERR unknown command 'EVALSHA'\r\n");
        let disabled = || disabled().unwrap().extract_error();
        let missing = evaluate(CHANNEL, disabled(), disabled()).unwrap().missing;
        assert_eq!(missing.unwrap().commands, ["EVALSHA", "EVAL"]);
    }

    #[test]
    fn what_is_not_needed_is_not_missing() {
        let result = check(&[
            (
                "PUBLISH",
                "ACL failure in script: User w has no permissions to run the 'publish' command",
            ),
            (
                "SET",
                "READONLY You can't write against a read only replica.",
            ),
        ]);
        assert_eq!(result.missing, None);
        assert_eq!(result.unpublished.as_deref(), Some("+publish"));
        assert!(result.replica);
        assert_eq!(result.now, Some(1_796_000_000_005));
    }

    /// The page shows the same rule as the error.
    #[test]
    fn the_docs_have_the_line() {
        let line = acl_line("lib_lock:shop:prod:");
        assert!(
            include_str!("../../docs/backends/redis.md").contains(&line),
            "{line}"
        );
    }

    /// The check tries every command that the scripts call.
    #[test]
    fn every_command_of_every_script_is_tried() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/backend/redis/scripts");
        let folders = ["", "/shared", "/quorum", "/once"]
            .map(|inner| std::fs::read_dir(format!("{folder}{inner}")));
        let files = folders
            .into_iter()
            .flat_map(Result::unwrap)
            .map(|file| file.unwrap().path());
        let is_called = |path: &PathBuf| path.is_file() && !path.ends_with("rights.lua");
        let scripts = files
            .filter(is_called)
            .map(|path| std::fs::read_to_string(path).unwrap());
        let mut calls = 0;
        for script in scripts {
            for call in script.split("call('").skip(1) {
                let command = call.split('\'').next().unwrap();
                assert!(
                    SCRIPT.contains(&format!("'{command}'")),
                    "{command} isn't tried"
                );
                assert!(
                    acl_line("lib_lock:a:b:").contains(&format!(" +{}", command.to_lowercase())),
                    "{command} isn't in the line"
                );
                calls += 1;
            }
        }
        assert!(calls > 30, "only {calls}");
    }
}
