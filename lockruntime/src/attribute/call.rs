//! Describes a call of an annotated function. The attribute's code builds it.

use std::fmt::Display;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use super::templates::{self, LockKind, Marks, Site};
use crate::call::once::{Format, set_fingerprint};
use crate::call::run::{self, Entering};
use crate::call::{CallSpecs, Entered};
use crate::error::LockError;
use crate::fingerprint::Extras;
use crate::key::Filling;
use crate::manager::{self, LockManager, NamedKey};
use crate::options::{AcquireOptions, Mode, OnInterrupted, OnLost, OnMark, Sharing};
use crate::stored::{Function, OnceCall, OnceOptions};
use crate::telemetry::CallSite;

/// One call of an annotated function: the attribute's arguments, and the keys with their values. Boxed to keep the caller's future small.
#[derive(Debug)]
pub struct Call(Box<CallArguments>);

#[derive(Debug)]
struct CallArguments {
    site: Site,
    options: AcquireOptions,
    /// The last key, which is being filled.
    key: CallKey,
    /// The keys before it.
    before: Vec<CallKey>,
    /// The `manager` argument.
    manager: Option<LockManager>,
    /// With the `once` argument.
    once: Option<Arc<OnceCall>>,
    /// What `key` stands for.
    last: Last,
    /// False if the `when` argument is false.
    locked: bool,
}

/// The fingerprint and its extras are filled like further keys, so other calls pay nothing for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Last {
    Key,
    /// The `fingerprint` argument, which follows the only key.
    Fingerprint,
    /// The `fingerprint_extra` argument, which follows the fingerprint.
    Extras,
}

/// One key of a call.
#[derive(Debug)]
struct CallKey {
    template: &'static str,
    filling: Filling,
}

impl CallKey {
    fn new(template: &'static str) -> Self {
        Self {
            template,
            filling: Filling::default(),
        }
    }
}

impl Call {
    /// `name_of` is the function's path. `template` is the key as written in the attribute; with several keys, the first one.
    ///
    /// Stored results have the last part of that path, so changing it would make them unreadable.
    #[must_use]
    #[track_caller]
    pub fn new(name_of: &'static str, template: &'static str) -> Self {
        Self(Box::new(CallArguments {
            site: Site {
                path: name_of,
                location: Location::caller(),
            },
            options: AcquireOptions::default(),
            key: CallKey::new(template),
            before: Vec::new(),
            manager: None,
            once: None,
            last: Last::Key,
            locked: true,
        }))
    }

    /// Begins another key. The next calls of [`text`](Self::text) and [`value`](Self::value) fill it.
    #[must_use]
    pub fn and(mut self, template: &'static str) -> Self {
        let done = std::mem::replace(&mut self.0.key, CallKey::new(template));
        self.0.before.push(done);
        self
    }

    /// Begins the `fingerprint` argument, like another key. Only its extras may follow.
    #[must_use]
    pub fn fingerprint(mut self, template: &'static str) -> Self {
        self.0.last = Last::Fingerprint;
        self.and(template)
    }

    /// The `fingerprint` argument, if it is an expression.
    pub(crate) fn fingerprint_text(self, text: Result<String, std::fmt::Error>) -> Self {
        let mut call = self.fingerprint("<fingerprint>");
        call.0.key.filling = Filling::exactly(text);
        call
    }

    /// The `fingerprint_extra` argument. Must follow the fingerprint.
    #[must_use]
    pub fn extras(self, extras: &Extras) -> Self {
        let mut call = self.and("<fingerprint_extra>");
        call.0.last = Last::Extras;
        // The macro has already refused a name that occurs twice.
        call.0.key.filling =
            Filling::exactly(extras.to_text().map_err(|_unserializable| std::fmt::Error));
        call
    }

    /// The `endless` argument.
    #[must_use]
    pub fn endless(mut self, endless: bool) -> Self {
        self.0.options.endless = endless;
        self
    }

    /// The `once` argument.
    #[must_use]
    pub fn once(mut self, keep: Duration) -> Self {
        #[cfg(feature = "testing")]
        if !self.0.locked {
            crate::call::once::probe::forbid(
                "`when` is false for its sample, so nothing is replayed",
            );
        }
        self.0.once = Some(Arc::new(OnceCall::new(OnceOptions::new(keep))));
        self
    }

    /// Changes the options of `once`. Must come between [`once`](Self::once) and [`result`](Self::result).
    pub(super) fn with_once(mut self, change: impl FnOnce(&mut OnceOptions)) -> Self {
        let once = self.0.once.as_mut().and_then(Arc::get_mut);
        change(&mut once.expect("the call has `once`").options);
        self
    }

    /// With `once`, and without `result_name`: `closure` is the name of the type of a closure in the function.
    #[must_use]
    pub fn function(self, closure: &'static str) -> Self {
        let path = self.0.site.path;
        let name = path.rsplit_once("::").map_or(path, |(_, name)| name);
        self.with_once(|once| once.function = Function::called(name, closure))
    }

    /// The `result_name` argument.
    #[must_use]
    pub fn result_name(self, name: &'static str) -> Self {
        self.with_once(|once| once.function = Function::named(name))
    }

    /// With `once`: how the function's output is stored.
    #[must_use]
    pub fn storing<R>(self, format: Format<R>) -> Self {
        self.with_once(|once| once.largest_value = format.largest)
    }

    /// The `on_interrupted` argument.
    #[must_use]
    pub fn on_interrupted(self, on_interrupted: OnInterrupted) -> Self {
        self.with_once(|once| once.on_interrupted = Some(on_interrupted))
    }

    /// With `"refuse"`, and without `allow(effect_in_helper)`: no effect means no work.
    #[must_use]
    pub fn declares_effects(self) -> Self {
        if let Some(once) = &self.0.once {
            once.effects.note_declared();
        }
        self
    }

    /// Receives the function's value.
    ///
    /// # Panics
    ///
    /// Without the `once` argument.
    #[must_use]
    pub fn result(&self) -> Arc<OnceCall> {
        Arc::clone(self.0.once.as_ref().expect("the call has `once`"))
    }

    /// The `manager` argument.
    pub(crate) fn on(mut self, manager: LockManager) -> Self {
        self.0.manager = Some(manager);
        self
    }

    /// The manager of the argument, or else the current one. `within` says whether the call has that argument.
    pub(super) fn take_manager(&mut self, within: bool) -> Result<LockManager, LockError> {
        let manager = self.0.manager.take().or_else(manager::current);
        manager.ok_or_else(|| {
            self.call_site().report(LockError::NotConfigured {
                template: self.template().to_owned(),
                mode: self.0.options.mode,
                within,
            })
        })
    }

    /// Logs the mistakes of this call.
    pub(crate) fn call_site(&self) -> CallSite {
        CallSite::of_function(self.0.site.location, self.0.site.path)
    }

    pub(crate) fn template(&self) -> &'static str {
        self.first_key().template
    }

    /// The key by which errors name the call. The last one may be the fingerprint.
    fn first_key(&self) -> &CallKey {
        self.0.before.first().unwrap_or(&self.0.key)
    }

    /// The `when` argument. Must come before the parts of the key, because a call without a lock doesn't format them.
    #[must_use]
    pub fn when(mut self, when: bool) -> Self {
        self.0.locked = when;
        self
    }

    /// If the `when` argument is false: the template and the mode, by which errors name the call.
    #[cfg(feature = "transaction")]
    pub(super) fn name_without_lock(&self) -> Option<(crate::key::LockKey, Mode)> {
        let key = self.first_key();
        let name = || {
            (
                crate::key::LockKey::unfilled(key.template),
                self.0.options.mode,
            )
        };
        (!self.0.locked).then(name)
    }

    /// Notes the templates of the keys, to warn about functions that don't exclude each other.
    pub(super) fn note_templates(&self, kind: LockKind, manager: &LockManager) {
        let note = |key: &CallKey| {
            let marks = || self.classify_marks(kind, manager);
            templates::note(self.0.site, key.template, kind, marks, manager.key_prefix());
        };
        if self.0.last == Last::Key {
            self.0.before.iter().for_each(note);
            note(&self.0.key);
        } else {
            note(self.first_key());
        }
    }

    #[cold]
    fn classify_marks(&self, kind: LockKind, manager: &LockManager) -> Marks {
        if kind == LockKind::Within || !manager.capabilities().marks {
            return Marks::Unconcerned;
        }
        let options = &self.0.options;
        match &self.0.once {
            // A transaction without that argument rolls back, so its outcome is never unknown.
            Some(once) if once.options.on_interrupted.is_some() => Marks::Leaves,
            None if options.on_mark.is_none() && options.sharing.is_alone() => Marks::Ignores,
            Some(_) | None => Marks::Unconcerned,
        }
    }

    /// Text of the key between placeholders, without the template's escapes: `{{` is one brace here.
    #[must_use]
    pub fn text(mut self, text: &str) -> Self {
        self.0.key.filling.text(text);
        self
    }

    /// The value of a placeholder; `name` is the placeholder as written.
    #[must_use]
    pub fn value(mut self, name: &str, value: &dyn Display) -> Self {
        if self.0.locked {
            self.0.key.filling.value(name, value);
        }
        self
    }

    /// The `mode` argument.
    #[must_use]
    pub fn mode(mut self, mode: Mode) -> Self {
        self.0.options.mode = mode;
        self
    }

    /// For a function in skip mode whose return type logs its errors, because it can't hold them.
    #[must_use]
    pub fn with_own_log(mut self) -> Self {
        self.0.options.has_own_log = true;
        self
    }

    /// The `lease` argument.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.0.options.lease = Some(lease);
        self
    }

    /// The `wait` argument.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Self {
        self.0.options.wait = Some(wait);
        self
    }

    /// The `max_hold` argument.
    #[must_use]
    pub fn max_hold(mut self, most: Duration) -> Self {
        self.0.options.max_hold = Some(most);
        self
    }

    /// The `min_hold` argument.
    #[must_use]
    pub fn min_hold(mut self, least: Duration) -> Self {
        self.0.options.min_hold = Some(least);
        self
    }

    /// The `max_waiters` argument.
    #[must_use]
    pub fn max_waiters(mut self, most: u32) -> Self {
        self.0.options.max_waiters = Some(most);
        self
    }

    /// The `permits` argument.
    #[must_use]
    pub fn permits(mut self, permits: u32) -> Self {
        self.0.options.sharing = Sharing::Permits(permits);
        self
    }

    /// The `access` argument.
    #[must_use]
    pub fn access(mut self, sharing: Sharing) -> Self {
        self.0.options.sharing = sharing;
        self
    }

    /// The `watchdog` argument.
    #[must_use]
    pub fn watchdog(mut self, renews: bool) -> Self {
        self.0.options.watchdog = renews;
        self
    }

    /// The `on_lost` argument.
    #[must_use]
    pub fn on_lost(mut self, on_lost: OnLost) -> Self {
        self.0.options.on_lost = on_lost;
        self
    }

    /// The `on_mark` argument.
    #[must_use]
    pub fn on_mark(mut self, on_mark: OnMark) -> Self {
        self.0.options.on_mark = Some(on_mark);
        self
    }

    /// The `reentrant` argument.
    #[must_use]
    pub fn reentrant(mut self, reentrant: bool) -> Self {
        self.0.options.reentrant = Some(reentrant);
        self
    }

    /// The locks that this call needs.
    pub(super) fn specs(self, manager: &LockManager) -> Result<CallSpecs, LockError> {
        let CallArguments {
            site: Site { path: name_of, .. },
            options,
            mut key,
            mut before,
            once,
            last,
            ..
        } = *self.0;
        let finish = |key: CallKey| {
            let template = key.template;
            let key = key.filling.finish(manager.key_limit());
            let key =
                key.map_err(|reason| LockError::invalid_key(template, options.mode, reason))?;
            Ok(NamedKey { key, template })
        };
        if let Some(once) = once {
            let mut pop_text = || {
                let previous = before.pop().expect("a fingerprint follows a key");
                let CallKey { template, filling } = std::mem::replace(&mut key, previous);
                let invalid = |reason| LockError::invalid_key(template, options.mode, reason);
                filling.into_text().map_err(invalid)
            };
            match last {
                Last::Key => {}
                Last::Fingerprint => set_fingerprint(&once, &pop_text()?, ""),
                Last::Extras => {
                    let extras = pop_text()?;
                    set_fingerprint(&once, &pop_text()?, &extras);
                }
            }
            let specs = manager.spec_of_one(finish(key)?, options, name_of.into())?;
            return manager.with_once(specs, once);
        }
        if before.is_empty() {
            return manager.spec_of_one(finish(key)?, options, name_of.into());
        }
        let keys = before.into_iter().chain([key]).map(finish);
        manager.specs_of_several(keys.collect::<Result<_, _>>()?, options, name_of.into())
    }

    /// Acquires the locks, unless the `when` argument is false.
    pub(crate) fn enter(mut self) -> Entering {
        Box::pin(async move {
            if !self.0.locked {
                return Ok(Entered {
                    nested_spec: None,
                    chain: None,
                    guard: None,
                    permits: Vec::new(),
                });
            }
            let manager = self.take_manager(false)?;
            self.note_templates(LockKind::Plain, &manager);
            let site = self.call_site();
            let specs = self.specs(&manager).map_err(|error| site.report(error))?;
            let entered = run::enter(manager.watchdog(), specs).await;
            entered.map_err(|error| site.report(manager.watchdog().mark_unreached(error, site)))
        })
    }
}
