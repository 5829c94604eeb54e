//! Checks the options of a call, and completes them with the manager's defaults.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use super::{Inner, LockManager};
use crate::acquisition::CallSpec;
use crate::call::several::Several;
use crate::call::{CallSpecs, nesting, run_to_end};
use crate::error::{BackendError, LockError};
use crate::key::LockKey;
use crate::options::{
    AcquireOptions, LONGEST_LEASE, Mode, OnInterrupted, OnLost, SHORTEST_LEASE, Sharing,
};
use crate::stored::{FOREVER, OnceCall};

/// The longest time for which a result is kept, apart from [`FOREVER`]: ten years with their leap
/// days. The macro has the same constant.
pub(crate) const LONGEST: Duration = Duration::from_hours(3_653 * 24);

/// A key with the template that it was filled from.
pub(crate) struct NamedKey {
    pub(crate) key: LockKey,
    pub(crate) template: &'static str,
}

impl LockManager {
    pub(crate) fn spec_of_one(
        &self,
        key: NamedKey,
        options: AcquireOptions,
        name_of: Cow<'static, str>,
    ) -> Result<CallSpecs, LockError> {
        let spec = self.spec(key, options, name_of)?;
        Ok(CallSpecs::One(Box::new(spec)))
    }

    /// `keys` has at least one key.
    pub(crate) fn specs_of_several(
        &self,
        keys: Vec<NamedKey>,
        options: AcquireOptions,
        name_of: Cow<'static, str>,
    ) -> Result<CallSpecs, LockError> {
        let name_of = std::iter::repeat_n(name_of, keys.len());
        let specs = (keys.into_iter().zip(name_of))
            .map(|(key, name_of)| self.spec(key, options, name_of))
            .collect::<Result<_, _>>()?;
        Ok(CallSpecs::Several(Several::new(specs, options.sharing)))
    }

    pub(super) fn spec(
        &self,
        named: NamedKey,
        options: AcquireOptions,
        name_of: Cow<'static, str>,
    ) -> Result<CallSpec, LockError> {
        let Inner {
            defaults, naming, ..
        } = &*self.inner;
        let NamedKey { key, template } = named;
        let key = key.redact(self.inner.redact, template);
        let AcquireOptions { mode, sharing, .. } = options;
        if self.is_inherited() {
            return Err(LockError::from_backend(
                key,
                mode,
                BackendError::inherited(),
            ));
        }
        let lease = options.lease.unwrap_or(defaults.lease);
        let min_hold = options.min_hold.unwrap_or_default();
        let longest = self.inner.capabilities.longest_lease.min(LONGEST_LEASE);
        let invalid = |key, what, lease| LockError::InvalidLease {
            key,
            mode,
            what,
            lease,
            longest,
        };
        if !(SHORTEST_LEASE..=longest).contains(&lease) {
            return Err(invalid(key, "lease", lease));
        }
        if min_hold > longest {
            return Err(invalid(key, "min_hold", min_hold));
        }
        let unsupported = match sharing {
            _ if self.inner.capabilities.shares => None,
            Sharing::Alone => None,
            Sharing::Permits(_) => Some("permits"),
            Sharing::Read | Sharing::Write => Some("readers and writers"),
        };
        if let Some(what) = unsupported {
            return Err(LockError::Unsupported { key, mode, what });
        }
        if options.on_mark.is_some() && !self.inner.capabilities.marks {
            let what = "marks of interrupted attempts, which `on_mark` needs";
            return Err(LockError::Unsupported { key, mode, what });
        }
        if sharing == Sharing::Permits(0) {
            return Err(LockError::InvalidPermits { key, mode });
        }
        let inner = nesting::is_inner(&key, mode)? || run_to_end::gets_later_locks(self.watchdog());
        // only queue calls wait
        let waits = |_: &Duration| mode == Mode::Queue;
        let default_wait = defaults.wait.filter(|_| options.has_queue_limits);
        let default_max_waiters = defaults.max_waiters.filter(|_| options.has_queue_limits);
        Ok(CallSpec {
            record: naming.record(&key),
            key,
            template,
            holder: naming.holder(name_of, options.endless),
            mode,
            sharing,
            lease,
            watchdog: options.watchdog,
            stoppable: false,
            reentrant: options.reentrant,
            inner,
            on_lost: options.on_lost,
            on_mark: options.on_mark,
            wait: options.wait.or(default_wait).filter(waits),
            max_waiters: options.max_waiters.or(default_max_waiters),
            max_hold: options.max_hold,
            min_hold,
            stuck_after: options.stuck_after,
            once: None,
            marks: false,
            is_transaction: false,
            find_commit: None,
            has_own_log: options.has_own_log,
        })
    }

    /// Adds `once` to a call.
    pub(crate) fn with_once(
        &self,
        specs: CallSpecs,
        call: Arc<OnceCall>,
    ) -> Result<CallSpecs, LockError> {
        let mut spec = match specs {
            CallSpecs::One(spec) => spec,
            CallSpecs::Several(several) => return Err(several.not_once()),
        };
        if !spec.sharing.is_alone() {
            return Err(spec.not_once("this call shares the lock with other holders"));
        }
        if call.options.stores_with_lock && !self.inner.capabilities.once {
            return Err(LockError::Unsupported {
                key: spec.key,
                mode: spec.mode,
                what: "`once`",
            });
        }
        if call.options.on_interrupted == Some(OnInterrupted::Refuse)
            && !self.inner.capabilities.marks
        {
            return Err(LockError::Unsupported {
                key: spec.key,
                mode: spec.mode,
                what: "marks of interrupted attempts, which `on_interrupted = \"refuse\"` needs",
            });
        }
        let lease = call.options.keep;
        // An operator's copy of a mark can have any part of "forever" left.
        let is_too_long = lease > LONGEST && lease != FOREVER && !call.has_given_label();
        if lease < Duration::from_millis(1) || is_too_long {
            return Err(LockError::InvalidLease {
                key: spec.key,
                mode: spec.mode,
                what: "once",
                lease,
                longest: LONGEST,
            });
        }
        spec.on_lost = OnLost::Cancel;
        spec.once = Some(call);
        spec.marks = self.inner.capabilities.marks;
        Ok(CallSpecs::One(spec))
    }
}
