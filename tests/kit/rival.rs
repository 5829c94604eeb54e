//! Calls an annotated function while another caller, the rival, tries to get its lock.
//!
//! [`case`] runs a call with its own memory manager. The function calls [`refused`], which panics unless the function holds its key. So
//! every case fails with a macro that only returns its input.

use std::future::Future;
use std::panic::Location;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use lockruntime::LockManager;

/// The other caller in one case.
#[derive(Clone, Debug)]
pub struct Rival {
    locks: LockManager,
    refusals: Arc<AtomicUsize>,
}

tokio::task_local! {
    static CASE: Rival;
}

static PROCESS: OnceLock<Rival> = OnceLock::new();

impl Rival {
    /// With its own memory manager.
    #[must_use]
    pub fn new() -> Self {
        Self {
            locks: LockManager::memory(),
            refusals: Arc::default(),
        }
    }

    /// The manager of the rival.
    #[must_use]
    pub fn locks(&self) -> &LockManager {
        &self.locks
    }

    /// How often the rival was refused.
    #[must_use]
    pub fn refusals(&self) -> usize {
        self.refusals.load(Ordering::Relaxed)
    }

    /// Functions in `future` find this rival. This doesn't set their manager.
    pub async fn scope<F: Future>(self, future: F) -> F::Output {
        CASE.scope(self, future).await
    }

    fn of_this_task() -> Self {
        let case = CASE.try_with(Self::clone).ok();
        case.or_else(|| PROCESS.get().cloned())
            .expect("called inside of a case, or after of_the_process")
    }
}

impl Default for Rival {
    fn default() -> Self {
        Self::new()
    }
}

/// Runs a case on one thread, with its own manager. One of its functions must call [`refused`].
#[track_caller]
pub fn case<F: Future>(case: F) -> F::Output {
    let mut output = None;
    run(Box::pin(async { output = Some(case.await) }));
    output.expect("the case has ended")
}

/// Not generic, or the runtime's code would be compiled once for each of hundreds of cases.
#[track_caller]
fn run(case: Pin<Box<dyn Future<Output = ()> + '_>>) {
    let rival = Rival::new();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let scoped = rival.locks.scope(rival.clone().scope(case));
    runtime.block_on(scoped);
    assert!(
        rival.refusals() > 0,
        "no body let its rival try, so nothing is shown"
    );
}

/// For functions that build their own runtime: the default rival. Its manager is the process's default.
///
/// # Panics
///
/// If another manager is already the default.
pub fn of_the_process() -> &'static Rival {
    PROCESS.get_or_init(|| {
        let rival = Rival::new();
        rival.locks.install().expect("nobody else installs one");
        rival
    })
}

/// The rival of the current case.
///
/// # Panics
///
/// Outside a case, if [`of_the_process`] wasn't called.
#[must_use]
pub fn here() -> Rival {
    Rival::of_this_task()
}

/// The manager of the current case.
#[must_use]
pub fn locks() -> LockManager {
    here().locks
}

/// Call this in a locked function. Panics unless the function holds `key`.
#[track_caller]
pub fn refused(key: &str) -> impl Future<Output = ()> + Send + use<> {
    let caller = Location::caller();
    let key = key.to_owned();
    async move {
        let rival = here();
        let entered = rival.locks.lock(lockruntime::raw(&key)).try_acquire().await;
        let error = match entered {
            Ok(_guard) => panic!("a rival entered {key:?} at {caller}"),
            Err(error) => error,
        };
        assert!(error.is_busy(), "{error} at {caller}");
        rival.refusals.fetch_add(1, Ordering::Relaxed);
    }
}
