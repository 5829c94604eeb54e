//! Decides from a reply to `INFO` whether a server keeps its data, and says what to do if not.
//!
//! `CONFIG SET appendonly yes` shows `aof_enabled:1` at once, but the file only exists when its
//! first rewrite has ended. The same goes for the new file of a replica after a full resync. `INFO`
//! doesn't tell those rewrites from ordinary ones, so a file counts as finished if one of these holds:
//!
//! 1. No rewrite is running, scheduled or has failed.
//! 2. It was finished at the last look at this `run_id`, and the server hasn't been a replica since.
//!    A file that has started empty has the size 0 during its first ordinary rewrite too, which must
//!    not end a pass.
//! 3. This is the first look, the server has never been a replica, and `aof_base_size` shows an
//!    earlier rewrite or a loaded file. That size outlasts a resync and `appendonly no`, so it
//!    doesn't count once the file was seen to be missing either.
//!
//! A promotion gives a server a new `master_replid`, and keeps the old one as `master_replid2`. The
//! first id also changes when a first replica attaches or the backlog is freed, but the second one
//! is then all zeros. So a promoted master that has freed its backlog also needs other signs. Its
//! last rewrite must have succeeded, because failures can leave a file unfinished for the backlog's
//! hour. And Redis 7 counts the bytes from a master, unless `CONFIG RESETSTAT` has reset that count,
//! which shows if it came during the running rewrite.

use super::fsync::{Fsync, SET_BOTH, SHOW_OR_STATE};
use crate::backend::redis::info::{self, field};
use crate::backend::{BackendError, BackendErrorKind};

/// `lockctl doctor` has this phrase in each line that stops such calls. The runbook quotes it.
pub(crate) const REFUSALS: &str = "Until then, calls with on_interrupted = \"refuse\" fail, unless their manager has \
     Durability::Provider or Off";
/// The declaration survives an eviction and a restart from a snapshot, so payments resume as soon
/// as the setting is corrected. This must therefore come before each such correction.
pub(crate) const RETIRE_FIRST: &str = "If your service has paid on this server, results may be lost \
    already, and correcting the setting lets their retries pay again. In that case, first run \
    `lockctl retire`, or on a cluster stop your service, and follow \"Redis has lost its data\" in \
    `lockruntime::guide::recovery`";
pub(crate) const TURN_ON: &str = "run CONFIG SET appendonly yes";
pub(crate) const WAIT: &str = "wait until INFO persistence shows aof_rewrite_in_progress:0, aof_rewrite_scheduled:0 and \
     aof_last_bgrewrite_status:ok, and only then change the configuration file, because a restart \
     with `appendonly yes` and no finished file starts empty";
pub(crate) const STOP_EVICTION: &str = "run CONFIG SET maxmemory-policy noeviction";
pub(crate) const RETRY_REWRITE: &str =
    "If the rewrite fails, see the server's log, and run BGREWRITEAOF";

/// The state of a server's append-only file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum File {
    Missing,
    Unfinished,
    Finished,
}

/// What the last look at a `run_id` has shown.
#[derive(Clone, Debug)]
pub(crate) struct Earlier {
    pub(super) file: File,
    pub(super) replication_id: Option<String>,
}

/// What one reply to `INFO` proves. `None` stands for something that it doesn't show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) file: Option<File>,
    pub(crate) policy: Option<String>,
    /// This isn't in `INFO`, so it is `None` until `CONFIG GET` has been answered or denied.
    pub(crate) fsync: Option<Fsync>,
}

impl Verdict {
    /// `text` is empty if the server refuses `INFO`. `earlier` is from the last look at the same
    /// `run_id`. There is no verdict while the server loads, because it then shows `aof_enabled:0`.
    pub(crate) fn read(text: &str, earlier: Option<&Earlier>) -> Option<Self> {
        let is_loading = |name| field(text, name) == Some("1");
        if is_loading("loading") || is_loading("async_loading") {
            return None;
        }
        Some(Self {
            file: read_file(text, earlier),
            policy: field(text, "maxmemory_policy").map(str::to_owned),
            fsync: None,
        })
    }

    pub(crate) fn passes(&self) -> bool {
        self.passes_info() && self.passes_fsync()
    }

    pub(super) fn passes_info(&self) -> bool {
        self.file == Some(File::Finished) && self.policy.as_deref() == Some("noeviction")
    }

    fn passes_fsync(&self) -> bool {
        self.fsync.as_ref().is_some_and(Fsync::passes)
    }

    /// The policy, if it allows eviction. It counts without a limit too, which can be set any time.
    pub(crate) fn evicting_policy(&self) -> Option<&str> {
        self.policy.as_deref().filter(|name| *name != "noeviction")
    }

    /// The error for calls on the master at `address`, unless it passes.
    pub(super) fn to_result(&self, address: &str) -> Result<(), BackendError> {
        let Some(problem) = self.describe_problem() else {
            return Ok(());
        };
        let kind = if self.only_needs_time() {
            BackendErrorKind::NotReady
        } else {
            BackendErrorKind::Unsupported
        };
        let message = format!("Redis at {address} {problem}");
        Err(BackendError::new(kind, message))
    }

    fn only_needs_time(&self) -> bool {
        self.file == Some(File::Unfinished)
            && self.policy.as_deref() == Some("noeviction")
            && self.fsync.as_ref().is_none_or(Fsync::passes)
    }

    /// Says how the server can lose data, and what to do about it.
    pub(crate) fn describe_problem(&self) -> Option<String> {
        if self.passes() {
            return None;
        }
        let mut causes = Vec::new();
        let mut steps = Vec::new();
        if self.file.is_none() || self.policy.is_none() {
            causes.push("doesn't show both its append-only file and its policy in INFO".to_owned());
            steps.push("give the user +info, and let any proxy pass that command on");
        }
        if let Some(policy) = self.evicting_policy() {
            causes.push(format!("may evict keys (maxmemory-policy {policy})"));
            steps.push(STOP_EVICTION);
        }
        match &self.fsync {
            Some(Fsync::Later(settings)) => {
                causes.push(format!("replies before its disk has a write ({settings})"));
                steps.push(SET_BOTH);
            }
            Some(Fsync::Hidden) => {
                causes.push("doesn't show its setting appendfsync".to_owned());
                steps.insert(0, SHOW_OR_STATE);
            }
            None if self.passes_info() => {
                causes.push("hasn't answered CONFIG GET".to_owned());
                steps.push("check maxclients, and any proxy");
            }
            Some(Fsync::Always | Fsync::Stated) | None => {}
        }
        let changes_a_setting = steps.contains(&STOP_EVICTION) || steps.contains(&SET_BOTH);
        match self.file {
            Some(File::Missing) => {
                causes.push("has no append-only file".to_owned());
                steps.extend([TURN_ON, WAIT]);
            }
            Some(File::Unfinished) => {
                causes.push("hasn't finished writing its append-only file".to_owned());
                steps.push(WAIT);
            }
            Some(File::Finished) if changes_a_setting => {
                steps.push("and then change the configuration file");
            }
            Some(File::Finished) | None => {}
        }
        let caution = if changes_a_setting || self.file == Some(File::Missing) {
            format!(" {RETIRE_FIRST}.")
        } else {
            String::new()
        };
        let rest = if self.only_needs_time() {
            RETRY_REWRITE
        } else {
            "Or move to PostgreSQL, and copy your results by the steps in \
             `lockruntime::guide::recovery`, \"Moving to another backend\". Or, if your provider is \
             durable in another way, set durability(Durability::Provider) on the manager's builder; \
             in a test, set Durability::Off"
        };
        Some(format!(
            "{}, so it can lose results, and a retry would pay again. Calls with on_interrupted = \
             \"refuse\" fail on such a master before their function starts.{caution} On each \
             master and replica, {}. {rest}",
            causes.join(" and "),
            steps.join(", ")
        ))
    }
}

fn read_file(text: &str, earlier: Option<&Earlier>) -> Option<File> {
    if field(text, "aof_enabled")? != "1" {
        return Some(File::Missing);
    }
    let base_size = field(text, "aof_base_size").and_then(|size| size.parse::<u64>().ok());
    let is_master = field(text, "role") == Some("master");
    let has_received = field(text, "total_net_repl_input_bytes").is_some_and(|bytes| bytes != "0");
    let was_reset = field(text, "aof_rewrite_in_progress") == Some("1")
        && field(text, "aof_rewrites") == Some("0");
    let has_failed = field(text, "aof_last_bgrewrite_status") != Some("ok");
    let may_have_synced = has_received || was_reset || has_failed;
    let was_never_replica =
        is_master && info::was_promoted(text) == Some(false) && !may_have_synced;
    let is_known = match earlier {
        Some(earlier) => {
            let id = field(text, "master_replid");
            let has_same_id = id.is_some() && id == earlier.replication_id.as_deref();
            let has_stayed_master = was_never_replica || (is_master && has_same_id);
            earlier.file == File::Finished && has_stayed_master
        }
        None => was_never_replica && base_size.is_some_and(|size| size > 0),
    };
    let is_finished = is_known
        || (field(text, "aof_rewrite_in_progress")? == "0"
            && field(text, "aof_rewrite_scheduled")? == "0"
            && field(text, "aof_last_bgrewrite_status")? == "ok");
    Some(if is_finished {
        File::Finished
    } else {
        File::Unfinished
    })
}

#[cfg(test)]
mod tests {
    use super::File::{Finished, Missing, Unfinished};
    use super::*;

    const HEALTHY: &str = "loading:0\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n\
        aof_enabled:1\r\naof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0\r\n\
        aof_last_bgrewrite_status:ok\r\naof_base_size:0\r\nrole:master\r\nmaster_replid:a1\r\n\
        master_replid2:00\r\n";

    /// The first of two lines with one name counts.
    fn read(changes: &str, earlier: Option<File>) -> Option<Verdict> {
        let earlier = earlier.map(|file| Earlier {
            file,
            replication_id: Some("a1".to_owned()),
        });
        let text = format!("{}\n{HEALTHY}", changes.replace(' ', "\n"));
        let mut verdict = Verdict::read(&text, earlier.as_ref())?;
        verdict.fsync = Some(Fsync::Always);
        Some(verdict)
    }

    #[test]
    fn a_file_is_finished_when_its_first_rewrite_has_ended() {
        let later_rewrite = "aof_rewrite_in_progress:1 aof_base_size:89";
        for (changes, earlier, expected) in [
            ("", None, Finished),
            ("", Some(Missing), Finished),
            ("", Some(Unfinished), Finished),
            ("aof_enabled:0", None, Missing),
            ("aof_enabled:0", Some(Finished), Missing),
            ("aof_rewrite_in_progress:1", None, Unfinished),
            ("aof_rewrite_scheduled:1", None, Unfinished),
            ("aof_last_bgrewrite_status:err", None, Unfinished),
            ("aof_rewrite_in_progress:1", Some(Finished), Finished),
            (later_rewrite, None, Finished),
            (later_rewrite, Some(Missing), Unfinished),
            (later_rewrite, Some(Unfinished), Unfinished),
        ] {
            let verdict = read(changes, earlier).unwrap();
            assert_eq!(verdict.file, Some(expected), "{changes} after {earlier:?}");
            assert_eq!(verdict.passes(), expected == Finished);
        }
    }

    #[test]
    fn a_rewrite_only_counts_as_ordinary_if_no_resync_can_have_caused_it() {
        let promoted = "master_replid:b2 master_replid2:a1";
        let new_backlog = "master_replid:b2";
        for (history, earlier, expected) in [
            (promoted, None, Unfinished),
            (promoted, Some(Finished), Unfinished),
            ("role:slave", None, Unfinished),
            ("role:slave", Some(Finished), Unfinished),
            // The last look came after this promotion.
            ("master_replid2:c3", Some(Finished), Finished),
            (new_backlog, Some(Finished), Finished),
            (new_backlog, Some(Missing), Unfinished),
            // It has freed its backlog since the promotion.
            ("total_net_repl_input_bytes:2357", None, Unfinished),
            // And its statistics were reset.
            (
                "total_net_repl_input_bytes:0 aof_rewrites:0",
                None,
                Unfinished,
            ),
            (
                "total_net_repl_input_bytes:0 aof_rewrites:1",
                None,
                Finished,
            ),
        ] {
            let rewriting = format!("{history} aof_rewrite_in_progress:1 aof_base_size:89");
            let file = |changes| read(changes, earlier).unwrap().file.unwrap();
            assert_eq!(file(&rewriting), expected, "{history} after {earlier:?}");
            assert_eq!(file(history), Finished, "{history} after {earlier:?}");
        }
    }

    #[test]
    fn a_failed_rewrite_only_passes_if_the_file_was_seen_finished() {
        for count in ["", "total_net_repl_input_bytes:0"] {
            let failed = format!("aof_last_bgrewrite_status:err aof_base_size:89 {count}");
            assert_eq!(read(&failed, None).unwrap().file, Some(Unfinished));
            assert_eq!(read(&failed, Some(Finished)).unwrap().file, Some(Finished));
        }
    }

    #[test]
    fn a_size_proves_nothing_if_info_hides_the_servers_history() {
        for name in ["role", "master_replid2"] {
            let text = HEALTHY.replace(name, "other");
            let text = format!("aof_rewrite_in_progress:1\naof_base_size:89\n{text}");
            assert_eq!(Verdict::read(&text, None).unwrap().file, Some(Unfinished));
        }
    }

    #[test]
    fn a_server_that_loads_gets_no_verdict() {
        for changes in ["loading:1 aof_enabled:0", "async_loading:1 aof_enabled:0"] {
            assert_eq!(read(changes, Some(Finished)), None);
        }
    }

    #[test]
    fn what_info_hides_is_refused_with_both_ways_out() {
        let names = ["maxmemory_policy", "aof_enabled", "aof_rewrite_scheduled"];
        let texts = names.map(|name| HEALTHY.replace(name, "other"));
        for text in texts.iter().map(String::as_str).chain([""]) {
            let verdict = Verdict::read(text, None).unwrap();
            let error = verdict.to_result("here").unwrap_err();
            assert_eq!(error.kind(), BackendErrorKind::Unsupported);
            let advice = error.to_string();
            assert!(advice.contains("+info") && advice.contains("Durability::Provider"));
        }
    }

    #[test]
    fn the_advice_has_the_wait_between_config_set_and_the_file() {
        let verdict = read("aof_enabled:0 maxmemory_policy:volatile-lru", None).unwrap();
        let advice = verdict.describe_problem().unwrap();
        let steps = [
            RETIRE_FIRST,
            STOP_EVICTION,
            TURN_ON,
            "wait until",
            "configuration file",
        ];
        assert!(steps.map(|step| advice.find(step).unwrap()).is_sorted());
    }
}
