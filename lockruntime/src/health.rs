//! The result of a health check: whether the storage can hold locks, and whether it will keep them.

use std::fmt;

/// The result of [`LockManager::health`](crate::LockManager::health).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The server's name and version, such as `Redis 7.0.15`, if the Redis user may read them.
    pub server: Option<String>,
    /// The problems that were found, and the checks that couldn't be run.
    pub findings: Vec<Finding>,
}

impl Health {
    /// Creates a result with no findings, for custom backends.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds another server's result, without duplicates.
    pub(crate) fn add(&mut self, other: Self) {
        self.server = self.server.take().or(other.server);
        for finding in other.findings {
            if !self.findings.contains(&finding) {
                self.findings.push(finding);
            }
        }
    }

    /// Whether all checks could run.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.findings.iter().all(Finding::is_warning)
    }

    /// Whether there are no problems. A check that couldn't run doesn't count as a problem; see
    /// [`is_complete`](Self::is_complete).
    #[must_use]
    pub fn is_sound(&self) -> bool {
        !self.findings.iter().any(Finding::is_warning)
    }
}

/// A problem, or something that couldn't be checked. `Display` says what to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Finding {
    /// The server evicts keys, including locks, when its memory is full.
    #[non_exhaustive]
    Evicts {
        /// The server's `maxmemory-policy`.
        policy: String,
    },
    /// The server is too old.
    #[non_exhaustive]
    TooOld {
        /// The server's version.
        version: String,
    },
    /// The server is a replica and refuses writes, so locks don't work.
    Replica,
    /// The Redis user lacks permissions that every lock needs, so locks don't work.
    #[non_exhaustive]
    MissingRights {
        /// The missing permissions in ACL syntax, such as `+hset`.
        rights: Vec<String>,
    },
    /// The server lacks commands that every lock needs, so locks don't work.
    #[non_exhaustive]
    MissingCommands {
        /// The names of the missing commands. These commands are disabled or renamed, or a proxy doesn't support them.
        commands: Vec<String>,
    },
    /// Handoff messages can't be sent or received, so a waiting call only notices at the next
    /// heartbeat that it has acquired the lock.
    #[non_exhaustive]
    NoHandoffMessages {
        /// The missing permissions in ACL syntax.
        rights: Vec<String>,
    },
    /// Some slots of a cluster have no master, so locks in these slots don't work.
    #[non_exhaustive]
    Uncovered {
        /// How many of the 16,384 slots have no master.
        slots: u16,
    },
    /// The Redis user isn't allowed to read the server's version, role and memory policy.
    #[non_exhaustive]
    Unchecked {
        /// The missing permission in ACL syntax.
        right: String,
    },
    /// A check couldn't run for a reason other than permissions. For example, a managed service
    /// hides its memory policy.
    #[non_exhaustive]
    NotChecked {
        /// What wasn't checked.
        what: String,
        /// Why not.
        reason: String,
    },
    /// The health check failed to lock its test key, so locks currently don't work.
    #[non_exhaustive]
    LockFails {
        /// The error.
        reason: String,
    },
    /// One master of a quorum is failing, or doesn't count yet after a restart. Locks work as long as
    /// a majority is healthy.
    #[non_exhaustive]
    MasterFails {
        /// The error, with the master's address.
        reason: String,
    },
    /// The server has `min-replicas-to-write`, but its version ignores that setting in scripts, so
    /// an old master still grants locks after a failover.
    #[non_exhaustive]
    IgnoresMinReplicas {
        /// The server's version.
        version: String,
    },
    /// The manager can't refresh its credentials, or the server rejects the new ones. Open
    /// connections keep working until their authentication expires.
    #[non_exhaustive]
    CredentialsNotRenewed {
        /// What failed, with the name of the function or file.
        reason: String,
    },
    /// A backend-specific problem. Locks work, but may be lost or slow.
    #[non_exhaustive]
    Other {
        /// What is wrong, and what to do.
        problem: String,
    },
}

impl Finding {
    /// Creates an [`Other`](Self::Other) finding, for custom backends.
    #[must_use]
    pub fn other(problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self::Other { problem }
    }

    /// Creates a [`LockFails`](Self::LockFails) finding, for custom backends.
    #[must_use]
    pub fn lock_fails(reason: impl Into<String>) -> Self {
        let reason = reason.into();
        Self::LockFails { reason }
    }

    /// Creates a [`NotChecked`](Self::NotChecked) finding, for custom backends.
    #[must_use]
    pub fn not_checked(what: impl Into<String>, reason: impl Into<String>) -> Self {
        let (what, reason) = (what.into(), reason.into());
        Self::NotChecked { what, reason }
    }

    /// Whether this finding is a problem. `false` for a check that couldn't run.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        !matches!(self, Self::Unchecked { .. } | Self::NotChecked { .. })
    }

    /// Whether locks don't work at all.
    #[must_use]
    pub fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Replica
                | Self::MissingRights { .. }
                | Self::MissingCommands { .. }
                | Self::LockFails { .. }
        )
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Evicts { policy } => write!(
                f,
                "the server's maxmemory-policy is {policy}, so it evicts keys, including held \
                 locks and the results and marks of `once`, when its memory is full. If your \
                 service has paid on it, first follow \"Redis has lost its data\" in \
                 `lockruntime::guide::recovery`, or retries pay again. Then set the policy to \
                 noeviction, or use a separate server for locks"
            ),
            Self::TooOld { version } => write!(
                f,
                "the server is version {version}, but locks require 6.2 or later"
            ),
            Self::Replica => f.write_str(
                "the server is a replica and rejects writes; use the address of its master",
            ),
            Self::MissingRights { rights } => write!(
                f,
                "the user lacks the ACL permissions {}, which every lock needs",
                rights.join(" ")
            ),
            Self::MissingCommands { commands } => write!(
                f,
                "the server doesn't support {}, which every lock needs; the command is renamed or \
                 disabled, or a proxy doesn't support it",
                commands.join(" ")
            ),
            Self::NoHandoffMessages { rights } => write!(
                f,
                "the user lacks the ACL permissions {}, so waiters are delayed by up to one \
                 heartbeat (500 ms by default)",
                rights.join(" ")
            ),
            Self::Uncovered { slots } => write!(
                f,
                "{slots} of the cluster's 16384 slots have no master, so locks in those slots \
                 fail; check CLUSTER INFO"
            ),
            Self::Unchecked { right } => write!(
                f,
                "version, role and memory policy couldn't be checked: the user lacks the ACL \
                 permission {right}"
            ),
            Self::NotChecked { what, reason } => write!(f, "{what} couldn't be checked: {reason}"),
            Self::Other { problem } => f.write_str(problem),
            Self::LockFails { reason } => write!(f, "a test lock failed: {reason}"),
            Self::MasterFails { reason } => {
                write!(f, "a master in the quorum is failing: {reason}")
            }
            Self::IgnoresMinReplicas { version } => write!(
                f,
                "Redis {version} ignores min-replicas-to-write in scripts, so an old master keeps \
                 granting locks after a failover; upgrade to 6.2.7 or later"
            ),
            Self::CredentialsNotRenewed { reason } => {
                write!(f, "failed to refresh the credentials: {reason}")
            }
        }
    }
}
