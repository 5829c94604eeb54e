//! Classifies the errors of servers: those that pass by themselves, and those that somebody must fix.
//!
//! Only [`kind_of`] decides. Its tables come from the sources of Redis, Valkey, Envoy and twemproxy. The docs of
//! `BackendErrorKind` show the same tables, and `docs/errors.md` what each kind of call does then.
//!
//! The first match counts:
//!
//! 1. the error's code, which is its first word;
//! 2. one of the [`PHRASES`];
//! 3. a code later in the text, because Redis 6.2 wraps errors inside scripts into another error;
//! 4. if nothing matches, the error passes by itself, unless Lua itself has raised it.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the client's enums grow; all other variants are treated alike"
)]

use redis::{ErrorKind, RedisError};

use super::connect::BadReply;
use crate::backend::BackendError;
use crate::backend::BackendErrorKind::{
    self, Foreign, NoQuorum, NotReady, NotReplicated, OutOfMemory, Permission, Protocol, ReadOnly,
    Timeout, Tls, Undeclared, Unreachable, Unsupported,
};
use crate::net::credentials::PERCENT;

/// The text of an error, its kind, and an explanation.
type Row = (&'static str, BackendErrorKind, &'static str);

/// Errors by their code.
const CODES: &[Row] = &[
    ("LOADING", NotReady, "the server is loading its data"),
    (
        "BUSY",
        NotReady,
        "a script or module has been running for too long",
    ),
    ("MASTERDOWN", NotReady, "a replica has lost its master"),
    ("NOMASTERLINK", NotReady, "a replica has lost its master"),
    (
        "NOREPLICAS",
        NotReady,
        "fewer replicas than `min-replicas-to-write`",
    ),
    ("MISCONF", NotReady, "the server can't save its data"),
    (
        "CLUSTERDOWN",
        NotReady,
        "the cluster has no master for some slots",
    ),
    (
        "TRYAGAIN",
        NotReady,
        "the cluster is moving the keys to another server",
    ),
    (
        "MOVED",
        NotReady,
        "another server of the cluster has the key",
    ),
    (
        "ASK",
        NotReady,
        "the cluster is moving the key to another server",
    ),
    ("UNBLOCKED", NotReady, "the server changed its role"),
    ("IOERR", NotReady, "the server can't reach another one"),
    ("INPROG", NotReady, "a failover is in progress"),
    ("NOGOODSLAVE", NotReady, "no replica can be promoted"),
    ("NOQUORUM", NotReady, "too few sentinels"),
    (
        "NOSCRIPT",
        NotReady,
        "the server has lost a script; it is sent again",
    ),
    ("READONLY", ReadOnly, "the server is a replica"),
    (
        "REDIRECT",
        ReadOnly,
        "a Valkey replica redirects to its master",
    ),
    ("OOM", OutOfMemory, "`maxmemory` is reached"),
    ("NOAUTH", Permission, "no password was given"),
    ("WRONGPASS", Permission, "wrong user or password"),
    ("NOPERM", Permission, "the user lacks a permission"),
    (
        "DENIED",
        Permission,
        "protected mode: the server rejects connections from other hosts",
    ),
    (
        "WRONGTYPE",
        Foreign,
        "the lock's key holds a value that isn't a lock",
    ),
    ("FOREIGN", Foreign, "the same, reported by a lock's script"),
    (
        "NOPROTO",
        Unsupported,
        "the server doesn't support RESP3: add `protocol=2` to the URL",
    ),
    (
        "CROSSSLOT",
        Unsupported,
        "a proxy or cluster ignores hash tags",
    ),
    (
        "EXECABORT",
        Protocol,
        "a transaction was aborted; locks don't use any",
    ),
];

/// Stands for a reply that the tables lack, where no key may be shown.
const UNKNOWN_REPLY: &str = "an unknown error, which `lockctl doctor` may show";

const DATABASE: &str = "no permissions to access database";
const NO_CLUSTER: &str = "cluster support disabled";

/// Errors by a phrase in their text, in lower case.
const PHRASES: &[Row] = &[
    ("max number of clients", NotReady, "`maxclients` is reached"),
    ("no upstream host", NotReady, "Envoy can't reach any server"),
    ("upstream failure", NotReady, "Envoy lost its server"),
    (
        "upstream protocol error",
        NotReady,
        "Envoy didn't understand its server",
    ),
    (
        "unknown command",
        Unsupported,
        "the command is disabled or renamed, or a proxy doesn't support it",
    ),
    (
        "unknown redis command",
        Unsupported,
        "the same, inside a script",
    ),
    (
        "unsupported command",
        Unsupported,
        "the same, reported by Envoy",
    ),
    (
        "not allowed from script",
        Unsupported,
        "the server doesn't allow the command in scripts",
    ),
    (
        "could not find scripting engine",
        Unsupported,
        "Valkey runs without its Lua module",
    ),
    (
        "invalid password",
        Permission,
        "wrong password, reported by Redis before 6 and by proxies",
    ),
    (
        "operation not permitted",
        Permission,
        "no password was given, reported by Redis before 6",
    ),
    (
        "no password is set",
        Permission,
        "a password for a server that has none",
    ),
    (
        "without any password configured",
        Permission,
        "the same, reported by Redis 6 and later",
    ),
    (
        "acl failure",
        Permission,
        "the user lacks a permission, inside a script",
    ),
    (
        "the user executing the script can't",
        Permission,
        "the same, reported by Redis 7",
    ),
    (
        DATABASE,
        Permission,
        "the user may not use this database, reported by Valkey",
    ),
    (
        "wrong number of arguments",
        Protocol,
        "a proxy or server has a different version of the command",
    ),
    ("invalid request", Protocol, "the same, reported by Envoy"),
    ("protocol error", Protocol, "a proxy alters the requests"),
    (
        "db index is out of range",
        Protocol,
        "the URL's database number doesn't exist",
    ),
    (
        "select is not allowed",
        Protocol,
        "this cluster only has database 0",
    ),
    (
        NO_CLUSTER,
        Unsupported,
        "`redis+cluster://` points to a standalone server",
    ),
];

/// The kind of an error message. An unknown error counts as one that passes. If it doesn't, the call times out and reports it.
pub(super) fn kind_of_message(text: &str) -> BackendErrorKind {
    match row(text) {
        Some((_, kind, _)) => *kind,
        // the error of a command in a script only has `@user_script:`
        None if text.contains(" user_script:") => Protocol,
        None => NotReady,
    }
}

fn row(text: &str) -> Option<&'static Row> {
    let code = text.split(' ').next().unwrap_or(text);
    let lower = text.to_lowercase();
    let inside = |(known, ..): &&Row| text.split([' ', ':', '-']).any(|word| word == *known);
    (CODES.iter().find(|(known, ..)| *known == code))
        .or_else(|| PHRASES.iter().find(|(known, ..)| lower.contains(known)))
        .or_else(|| CODES.iter().find(inside))
}

/// Converts the error of a request. Shows only the address and the server's message, never the password.
pub(super) fn failed(address: &str, error: RedisError) -> BackendError {
    // The message quotes the error, so as its source, a chain of causes would repeat it.
    match message(&error) {
        Some(text) => replied(address, &text),
        None => {
            let kind = kind_of(&error);
            let text = error.to_string();
            BackendError::new(kind, describe(address, kind, &text, &text))
        }
    }
}

/// Converts an error that the server has sent, or that a script has caught.
pub(super) fn replied(address: &str, text: &str) -> BackendError {
    let kind = kind_of_message(text);
    // Any reply may quote the request's keys, so the keyless message only has our tables' words.
    let known = row(text).map_or(UNKNOWN_REPLY, |(known, ..)| known);
    BackendError::new(kind, describe(address, kind, text, text))
        .with_keyless_message(describe(address, kind, text, known))
}

fn has_code(text: &str, code: &str) -> bool {
    text.split([' ', ':', '-']).any(|word| word == code)
}

/// Explains the error `text`. The message shows `quote` for it.
fn describe(address: &str, kind: BackendErrorKind, text: &str, quote: &str) -> String {
    let code = |code| has_code(text, code);
    match kind {
        Unreachable => format!(
            "Redis at {address} can't be reached ({quote}); check the address and that it is running"
        ),
        // the last two don't occur here: a single server has no quorum, and replicas are checked elsewhere
        Timeout | NoQuorum | NotReplicated => {
            format!("Redis at {address} didn't reply in time; it may be overloaded or unreachable")
        }
        NotReady if code("NOREPLICAS") => format!(
            "Redis at {address} has fewer replicas in sync than min-replicas-to-write requires; \
             wait for them to catch up, and before you lower that setting, rule out that one was \
             promoted, because two masters would then grant the same locks"
        ),
        NotReady if code("MISCONF") => format!(
            "Redis at {address} is rejecting writes because it can't save its data; check its \
             log, and whether the disk is full"
        ),
        NotReady if code("MOVED") || code("ASK") => format!(
            "Redis at {address} is part of a cluster and doesn't serve this key; use a \
             redis+cluster:// URL"
        ),
        NotReady if text.contains("max number of clients") => format!(
            "Redis at {address} has reached its maxclients limit; raise it, or close unused \
             connections"
        ),
        NotReady => format!("Redis at {address} is not ready ({quote}); this is usually temporary"),
        ReadOnly => replica(address).to_string(),
        OutOfMemory => format!(
            "Redis at {address} is out of memory and is rejecting new locks; raise its maxmemory, \
             or free some memory"
        ),
        Permission if is_about_database(text) => format!(
            "Redis at {address} denied the user access to the URL's database (0 by default); \
             select a database that the user's db= rule allows, as in redis://host:6379/1, or \
             extend that rule"
        ),
        Permission if code("DENIED") && text.contains("protected mode") => format!(
            "Redis at {address} is in protected mode, so it rejects connections from other hosts; \
             set a password for its default user (requirepass), and put your credentials in the URL"
        ),
        Permission if code("WRONGPASS") || text.contains("invalid password") => format!(
            "Redis at {address}: authentication failed or permission denied ({quote}); check the \
             URL's credentials and the user's ACL{PERCENT}"
        ),
        Permission => format!(
            "Redis at {address}: authentication failed or permission denied ({quote}); check the \
             URL's credentials and the user's ACL"
        ),
        // The reply only adds the script's hash and line.
        Foreign if code("WRONGTYPE") => format!(
            "Redis at {address} has a value that isn't a lock at this lock's key or in its queue, \
             such as a list or a hash; choose a different app, env or key, or delete the value if \
             nothing else uses it"
        ),
        Foreign => format!(
            "Redis at {address} has a value that isn't a lock at this lock's key ({quote}); choose \
             a different app, env or key, or delete the value if nothing else uses it"
        ),
        Tls => format!(
            "Redis at {address} closed the TLS connection ({quote}); check the client certificate \
             (tls_cert, tls_key)"
        ),
        Unsupported if code("CROSSSLOT") => format!(
            "Redis at {address} refuses keys from several slots ({quote}); if it is part of a \
             cluster, use a redis+cluster:// URL, and otherwise check that your proxy supports \
             hash tags"
        ),
        Unsupported if text.contains(NO_CLUSTER) => format!(
            "Redis at {address} isn't part of a cluster; remove +cluster from the URL's scheme"
        ),
        Undeclared | Unsupported => format!(
            "Redis at {address} lacks a feature that locks need ({quote}); it may be disabled, or \
             a proxy doesn't support it"
        ),
        Protocol => match BadReply::in_text(text) {
            Some(bad) => format!(
                "disconnected from Redis at {address} because {bad}; check that this is a Redis \
                 server, and check any proxy in front of it"
            ),
            None => format!("Redis at {address} rejected the command: {quote}"),
        },
    }
}

/// Whether the server has refused a command because it doesn't run in cluster mode.
#[cfg(feature = "cluster")]
pub(super) fn is_no_cluster(error: &RedisError) -> bool {
    message(error).is_some_and(|text| text.contains(NO_CLUSTER))
}

/// The error for a `record` that can't be read as a lock.
pub(super) fn foreign(address: &str, record: &str) -> BackendError {
    let problem = format!("Redis at {address} has a value that isn't a lock");
    BackendError::new(Foreign, format!("{problem} at {record}"))
        .with_keyless_message(format!("{problem} at a lock's key"))
}

/// The error for a cluster that was still redirecting a request when its time was over.
#[cfg(feature = "cluster")]
pub(super) fn slot_is_moving(address: &str, error: RedisError) -> BackendError {
    let text = message(&error).unwrap_or_default();
    let message = format!(
        "Redis at {address} can't serve this key while its slot is moving to another server \
         ({text}); retry, and if this lasts, run redis-cli --cluster check"
    );
    BackendError::new(NotReady, message)
}

/// The error for a server that is a replica.
pub(super) fn replica(address: &str) -> BackendError {
    BackendError::new(
        ReadOnly,
        format!("Redis at {address} is a read-only replica; use the address of its master"),
    )
}

/// The error for a failed TLS handshake.
#[cfg(feature = "tls-no-provider")]
pub(super) fn tls(address: &str, text: &str) -> BackendError {
    BackendError::new(
        Tls,
        format!(
            "Redis at {address} could not be reached over TLS: {text}; check that TLS is enabled \
             on that port, the certificate's host names and CA (tls_ca), and the client \
             certificate if the server requires one (tls_cert, tls_key)"
        ),
    )
}

/// Whether the server may have executed the request. A proxy may have passed it on, while a script that Redis
/// refuses has set no mark, because `once/mark.lua` turns a later error into a reply.
pub(super) fn may_have_run(error: &RedisError) -> bool {
    match message(error) {
        Some(text) => row(&text).is_none_or(|(known, ..)| known.starts_with("upstream")),
        None => true,
    }
}

/// Whether the server has refused a script before it began. After any other error, a part of a group may have been executed.
pub(super) fn is_before_a_script(error: &RedisError) -> bool {
    let text = message(error).unwrap_or_default();
    // some services put ERR before the code
    let code = text.trim_start_matches("ERR ").split(' ').next();
    matches!(code, Some("NOSCRIPT" | "CROSSSLOT" | "BUSY" | "LOADING"))
}

/// Whether the command will always fail: the user lacks the right, the server has it disabled, or a proxy doesn't support it.
pub(super) fn is_withheld(error: &RedisError) -> bool {
    message(error).is_some() && !kind_of(error).is_transient()
}

/// The error, if one reply of a pipeline is one.
pub(super) fn in_reply(reply: &redis::Value) -> Option<RedisError> {
    match reply {
        redis::Value::ServerError(error) => Some(error.clone().into()),
        _ => None,
    }
}

/// Whether the tables have this message.
pub(super) fn is_known(text: &str) -> bool {
    row(text).is_some()
}

/// Whether the user may not use the connection's database.
pub(super) fn is_about_database(text: &str) -> bool {
    text.to_lowercase().contains(DATABASE)
}

/// Whether the connection's login no longer counts.
pub(super) fn is_logged_out(error: &RedisError) -> bool {
    matches!(error.code(), Some("NOAUTH" | "WRONGPASS"))
}

/// Whether the server refuses writes until its state changes.
pub(super) fn refuses_writes(text: &str) -> bool {
    (["MISCONF", "NOREPLICAS", "OOM"].iter()).any(|code| has_code(text, code))
}

/// Whether the keys are, or may be, on another server of the cluster.
pub(super) fn is_elsewhere(error: &RedisError) -> bool {
    matches!(error.code(), Some("MOVED" | "ASK" | "TRYAGAIN"))
}

/// Whether another server may be the master: this one is a replica, or has not loaded its data.
pub(super) fn is_no_master(error: &RedisError) -> bool {
    kind_of(error) == ReadOnly || matches!(error.code(), Some("MASTERDOWN" | "LOADING"))
}

/// The kind of a failed request.
pub(super) fn kind_of(error: &RedisError) -> BackendErrorKind {
    if let Some(text) = message(error) {
        return kind_of_message(&text);
    }
    match error.kind() {
        ErrorKind::AuthenticationFailed => Permission,
        ErrorKind::RESP3NotSupported => Unsupported,
        // with TLS 1.3 the server refuses a client certificate only after the handshake
        ErrorKind::Io if error.to_string().contains("received fatal alert") => Tls,
        ErrorKind::Io if BadReply::in_text(&error.to_string()).is_some() => Protocol,
        ErrorKind::Io if error.is_timeout() => Timeout,
        ErrorKind::Io => Unreachable,
        _ => Protocol,
    }
}

/// The server's message, if the error came from the server.
pub(super) fn message(error: &RedisError) -> Option<String> {
    let code = error.code()?;
    Some(match error.detail() {
        Some(detail) => format!("{code} {detail}"),
        None => code.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Parses an error like the client library does.
    fn error_reply(error_text: &str) -> RedisError {
        let line = format!("-{error_text}\r\n");
        let value = redis::parse_redis_value(line.as_bytes()).unwrap();
        value.extract_error().unwrap_err()
    }

    /// Exact messages of several versions of servers and proxies.
    #[test]
    fn every_error_is_known() {
        for (error_text, kind) in [
            ("LOADING Redis is loading the dataset in memory", NotReady),
            (
                "LOADING Dragonfly is loading the dataset in memory",
                NotReady,
            ),
            (
                "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
                NotReady,
            ),
            ("BUSY Redis is busy running a module command.", NotReady),
            (
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
                NotReady,
            ),
            (
                "NOMASTERLINK Can't SYNC while not connected with my master",
                NotReady,
            ),
            ("NOREPLICAS Not enough good replicas to write.", NotReady),
            (
                "MISCONF Errors writing to the AOF file: No space left on device",
                NotReady,
            ),
            (
                "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk.",
                NotReady,
            ),
            ("CLUSTERDOWN The cluster is down", NotReady),
            ("CLUSTERDOWN Hash slot not served", NotReady),
            (
                "TRYAGAIN Multiple keys request during rehashing of slot",
                NotReady,
            ),
            ("MOVED 3999 127.0.0.1:6381", NotReady),
            ("ASK 3999 127.0.0.1:6381", NotReady),
            (
                "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
                NotReady,
            ),
            ("IOERR error or timeout connecting to the client", NotReady),
            ("INPROG Failover already in progress", NotReady),
            ("NOGOODSLAVE No suitable replica to promote", NotReady),
            (
                "NOQUORUM 1 usable Sentinels. Not enough available Sentinels to reach the majority",
                NotReady,
            ),
            ("NOSCRIPT No matching script. Please use EVAL.", NotReady),
            ("ERR max number of clients reached", NotReady),
            (
                "ERR max number of clients + cluster connections reached",
                NotReady,
            ),
            ("no upstream host", NotReady),
            ("upstream failure", NotReady),
            ("upstream protocol error", NotReady),
            ("ERR Connection refused", NotReady),
            ("ERR Host is down", NotReady),
            ("ERR something that a later version says", NotReady),
            ("ERR the subscription is over its quota", NotReady),
            ("ERR try later script: 5f0c, on @user_script:12.", NotReady),
            (
                "READONLY You can't write against a read only replica.",
                ReadOnly,
            ),
            (
                "READONLY You can't write against a read only replica. script: 5f0c, on @user_script:12.",
                ReadOnly,
            ),
            (
                "ERR Error running script (call to f_5f0c): @user_script:12: -READONLY You can't write against a read only replica.",
                ReadOnly,
            ),
            ("REDIRECT 127.0.0.1:6380", ReadOnly),
            (
                "OOM command not allowed when used memory > 'maxmemory'.",
                OutOfMemory,
            ),
            (
                "ERR Error running script (call to f_5f0c): @user_script:12: OOM command not allowed when used memory > 'maxmemory'.",
                OutOfMemory,
            ),
            ("NOAUTH Authentication required.", Permission),
            (
                "NOAUTH HELLO must be called with the client already authenticated",
                Permission,
            ),
            (
                "WRONGPASS invalid username-password pair or user is disabled.",
                Permission,
            ),
            (
                "NOPERM User worker has no permissions to run the 'evalsha' command",
                Permission,
            ),
            (
                "NOPERM User worker has no permissions to access the 'OOM x' key",
                Permission,
            ),
            (
                "DENIED Redis is running in protected mode because protected mode is enabled",
                Permission,
            ),
            ("ERR invalid password", Permission),
            ("ERR operation not permitted", Permission),
            ("ERR Client sent AUTH, but no password is set", Permission),
            (
                "ERR AUTH <password> called without any password configured for the default user.",
                Permission,
            ),
            (
                "ERR ACL failure in script: User w has no permissions to run the 'hset' command",
                Permission,
            ),
            (
                "ERR The user executing the script can't run this command or subcommand script: 5f0c",
                Permission,
            ),
            (
                "WRONGTYPE Operation against a key holding the wrong kind of value",
                Foreign,
            ),
            (
                "ERR Error running script (call to f_5f0c): @user_script:9: WRONGTYPE Operation against a key",
                Foreign,
            ),
            ("FOREIGN lib_lock:app:env:key", Foreign),
            ("NOPROTO unsupported protocol version", Unsupported),
            (
                "CROSSSLOT Keys in request don't hash to the same slot",
                Unsupported,
            ),
            (
                "ERR unknown command 'EVALSHA', with args beginning with: 'OOM x' ",
                Unsupported,
            ),
            (
                "ERR unknown command `SUBSCRIBE`, with args beginning with: `a`",
                Unsupported,
            ),
            ("ERR unknown command 'HELLO'", Unsupported),
            ("unsupported command 'subscribe'", Unsupported),
            ("ERR Could not find scripting engine 'lua'", Unsupported),
            (
                "ERR Unknown Redis command called from script script: 5f0c, on @user_script:11.",
                Unsupported,
            ),
            (
                "ERR This Redis command is not allowed from script script: 5f0c",
                Unsupported,
            ),
            (
                "ERR wrong number of arguments for 'evalsha' command",
                Protocol,
            ),
            ("ERR Protocol error: invalid bulk length", Protocol),
            ("invalid request", Protocol),
            ("ERR DB index is out of range", Protocol),
            ("ERR SELECT is not allowed in cluster mode", Protocol),
            (
                "EXECABORT Transaction discarded because of previous errors.",
                Protocol,
            ),
            (
                "ERR Error compiling script (new function): user_script:1: unexpected symbol",
                Protocol,
            ),
            (
                "ERR user_script:3: attempt to index a nil value script: 5f0c",
                Protocol,
            ),
        ] {
            assert_eq!(kind_of(&error_reply(error_text)), kind, "{error_text}");
        }
    }

    #[test]
    fn a_group_is_refused_as_a_whole_also_with_err_before_the_code() {
        for (text, is_before) in [
            ("CROSSSLOT Keys in request", true),
            ("ERR CROSSSLOT Keys in request", true),
            ("ERR Error running script: CROSSSLOT", false),
        ] {
            assert_eq!(is_before_a_script(&error_reply(text)), is_before, "{text}");
        }
    }

    #[test]
    fn only_the_error_of_a_call_quotes_a_reply_with_its_key() {
        for (text, kept) in [
            ("FOREIGN lib_lock:a:b:secret holds something", "FOREIGN"),
            ("NOPERM No permissions to access the 'secret' key", "NOPERM"),
            ("ERR unknown command 'EVAL': 'secret'", "unknown command"),
            ("ERR undeclared key: secret", "lockctl doctor"),
            ("ERR user_script:3: secret", "lockctl doctor"),
        ] {
            let error = failed("db:6379", error_reply(text));
            assert!(error.to_string().contains(text), "{error}");
            let keyless = error.again().without_key();
            assert_eq!(keyless.kind(), error.kind());
            assert!(keyless.to_string().contains(kept), "{keyless}");
            let shown = format!("{keyless:?} {:?}", error.without_key());
            assert!(!shown.contains("secret"), "{shown}");
        }
    }

    #[test]
    fn protected_mode_advises_a_password_on_the_server() {
        let error = replied("db:6379", "DENIED Redis is running in protected mode");
        assert_eq!(error.kind(), Permission);
        assert!(error.to_string().contains("requirepass"), "{error}");
    }

    /// The page has a row for each kind, and no error is there twice.
    #[test]
    fn the_docs_show_the_table() {
        let page = include_str!("../../error/backend.rs");
        let codes = CODES
            .iter()
            .map(|(code, kind, _)| (format!("`{code}`"), kind));
        let phrases = PHRASES
            .iter()
            .map(|(phrase, kind, _)| (format!("\"{phrase}\""), kind));
        let errors: Vec<_> = codes.chain(phrases).collect();
        for (_, kind) in &errors {
            let of_kind = errors.iter().filter(|(_, other)| other == kind);
            let texts: Vec<_> = of_kind.map(|(text, _)| text.as_str()).collect();
            let passes = if kind.is_transient() { "yes" } else { "**no**" };
            let row = format!("| `{kind:?}` | {passes} | {} |", texts.join(", "));
            assert!(page.contains(&row), "the page lacks: {row}");
        }
        let known: BTreeSet<_> = errors.iter().map(|(text, _)| text).collect();
        assert_eq!(known.len(), errors.len());
    }
}
