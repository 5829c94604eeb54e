//! Finds the manager for a call without the `manager` argument: that of its task, or else the default of the process.

use std::fmt;
use std::future::Future;
use std::sync::OnceLock;

use super::LockManager;

tokio::task_local! {
    static MANAGER: LockManager;
}

static DEFAULT: OnceLock<Box<Installed>> = OnceLock::new();

/// The default manager of a process, and of the processes that were forked from it.
struct Installed {
    manager: LockManager,
    after_fork: OnceLock<Box<Self>>,
}

/// The default that was installed last, and where this process installs its own.
fn default() -> (
    Option<&'static LockManager>,
    &'static OnceLock<Box<Installed>>,
) {
    let (mut last, mut place) = (None, &DEFAULT);
    while let Some(installed) = place.get() {
        last = Some(&installed.manager);
        if !installed.manager.is_inherited() {
            break;
        }
        place = &installed.after_fork;
    }
    (last, place)
}

/// The error from [`LockManager::install`] when the process already has a default manager.
#[derive(thiserror::Error)]
#[error(
    "a lock manager is already installed in this process; to use a different one, run the call in \
     LockManager::scope. In a test fixture, ignore this error with \
     `LockManager::memory().install().ok();`. All tests then share the first manager's keys and \
     stored results"
)]
pub struct InstallError(());

// `unwrap` and `main` print this form, so it needs the advice too.
impl fmt::Debug for InstallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "InstallError({self})")
    }
}

pub(crate) fn install(manager: LockManager) -> Result<(), InstallError> {
    let (_, place) = default();
    let mut is_first = false;
    let installed = place.get_or_init(|| {
        is_first = true;
        Box::new(Installed {
            manager: manager.clone(),
            after_fork: OnceLock::new(),
        })
    });
    match is_first || installed.manager.is_interchangeable(&manager) {
        true => Ok(()),
        false => Err(InstallError(())),
    }
}

/// The manager for a call here.
pub(crate) fn manager() -> Option<LockManager> {
    MANAGER
        .try_with(LockManager::clone)
        .ok()
        .or_else(|| default().0.cloned())
}

pub(crate) fn scope<F: Future>(manager: LockManager, future: F) -> impl Future<Output = F::Output> {
    MANAGER.scope(manager, crate::call::nesting::as_part(future))
}

/// Like [`scope`], but with a named future type, for services. `make` also runs inside the scope.
#[cfg(any(feature = "actix", feature = "axum"))]
pub(crate) fn scoped<F: Future>(
    manager: &LockManager,
    make: impl FnOnce() -> F,
) -> tokio::task::futures::TaskLocalFuture<LockManager, F> {
    let future = MANAGER.sync_scope(manager.clone(), make);
    MANAGER.scope(manager.clone(), future)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// No other test of this program may install a manager.
    #[test]
    fn only_an_equal_manager_without_a_storage_can_be_installed_again() {
        let builder = || LockManager::builder().url("none://?app=billing&env=prod");
        let first = builder().build().unwrap();
        for equal in [&first, &first, &builder().build().unwrap()] {
            equal.install().unwrap();
        }
        for other in [
            builder().url("none://?app=shop&env=prod"),
            builder().url("none://?app=billing&env=staging"),
            builder().wait(Duration::from_secs(1)),
            builder().on_event(|_| {}),
            builder().url("memory://?app=billing&env=prod"),
        ] {
            assert!(other.build().unwrap().install().is_err());
        }
        assert!(manager().unwrap().watchdog().is(first.watchdog()));
    }
}
