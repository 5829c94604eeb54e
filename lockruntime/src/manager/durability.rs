//! What the backend promises to calls that refuse, and what the manager therefore checks.

use crate::backend::Capabilities;
use crate::error::ConfigError;
use crate::watchdog::DurabilityCheck;

/// What your backend promises to calls with `on_interrupted = "refuse"` or `on_mark = "refuse"`,
/// which rely on it to keep their marks and results. Set it with
/// [`LockManagerBuilder::durability`](crate::LockManagerBuilder::durability).
///
/// | | `Checked` | `AppendfsyncAlways` | `Provider` | `Off` |
/// |---|---|---|---|---|
/// | Reads [Redis's settings](crate::guide::redis#durability) | Yes | Those that it shows | No | No |
/// | Waits for [replicas](crate::guide::failover#replicas) or [standbys](crate::guide::postgres#standbys) | Yes | Yes | No | No |
/// | Needs [a declaration](crate::guide::redis#declaring-a-server) on one Redis and Sentinel | Yes | Yes | Yes | No |
/// | Copies the result of `transaction` to the backend | Yes | Yes | Yes | No |
/// | Refuses the URL `memory://` in a release build | Yes | Yes | Yes | No |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Durability {
    /// Nothing, so the manager checks it all. This is the default.
    #[default]
    Checked,
    /// Your Redis servers have `appendfsync always` and `no-appendfsync-on-rewrite no`. The
    /// environment variable `LOCK_APPENDFSYNC=always` states the same.
    ///
    /// Use this if your user may not call `CONFIG GET`, and verify both settings on each master and
    /// replica first. **If the statement is wrong, a retry can pay again after a power failure.** It
    /// only counts for a setting that the server hides, and every other check stays on.
    ///
    /// Other backends ignore it. One from [`backend_from_url`](crate::backend_from_url) only reads
    /// the variable.
    AppendfsyncAlways,
    /// Your provider keeps every write that its Redis has confirmed, and evicts no key. Use this if
    /// it is durable in another way than an append-only file, or hides the fields of `INFO`. **If it
    /// loses its last writes in a crash or a failover, a retry can pay again.**
    ///
    /// Each payment reads the declaration, so payments still stop on a server that has lost all its
    /// data. Run `lockctl init` before you choose this. A cluster has no declaration, so nothing
    /// notices a loss there.
    ///
    /// On PostgreSQL, [`build`](crate::LockManagerBuilder::build) fails with this level.
    Provider,
    /// Nothing, and the manager checks nothing either. Use this in tests, or if you accept that
    /// **after the backend has lost its data, a retry pays again, and a cancellation misses its
    /// mark**.
    Off,
}

impl Durability {
    /// `is_memory_url` says that a URL has chosen memory, which may be a production's mistake.
    pub(super) fn choose_check(
        self,
        capabilities: &Capabilities,
        is_memory_url: bool,
    ) -> Result<DurabilityCheck, ConfigError> {
        Ok(match self {
            Self::Off => DurabilityCheck::Off,
            Self::Provider if capabilities.is_postgres => {
                return Err(ConfigError::new(
                    "Durability::Provider only applies to Redis, because PostgreSQL has no \
                     declaration, so it would check nothing; remove it, and name the standbys that \
                     no failover promotes with never_promoted",
                ));
            }
            _ if is_memory_url => DurabilityCheck::for_memory_url(cfg!(debug_assertions)),
            _ if !capabilities.across_processes => DurabilityCheck::Off,
            Self::Provider => DurabilityCheck::OnlyDataLoss,
            Self::Checked | Self::AppendfsyncAlways => DurabilityCheck::AskBackend,
        })
    }
}
