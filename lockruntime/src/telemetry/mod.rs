//! Events of locks. All events go through this module, which passes them on to `tracing`, `metrics` and the callback.

mod availability;
mod background_event;
mod cut_off;
mod event;
mod log_limit;
#[cfg(any(feature = "metrics-0_24", feature = "metrics-0_25"))]
mod metrics;
#[cfg(not(any(feature = "metrics-0_24", feature = "metrics-0_25")))]
mod metrics {
    //! Does nothing, for builds without this feature.
    pub(super) fn event(_: &super::Event<'_>) {}
    pub(super) fn backend_failure(_: super::Subject<'_>, _: crate::error::BackendErrorKind) {}
    pub(super) fn background(_: &'static str, _: &super::BackgroundEvent<'_>) {}
    pub(super) fn mismatch(_: &'static str, _: &'static str) {}
    pub(super) fn availability(_: &str, _: &str, _: bool) {}
    pub(super) fn stuck_calls(_: &'static str, _: super::Stuck, _: u32) {}
}
mod mistakes;
mod nested_wait;
mod observer;
mod reach;
mod silence;
#[cfg(feature = "tracing")]
mod span;
#[cfg(not(feature = "tracing"))]
#[path = "no_span.rs"]
mod span;
mod stuck;
#[cfg(feature = "tracing")]
mod trace;
#[cfg(not(feature = "tracing"))]
mod trace {
    //! Does nothing, for builds without this feature.
    pub(super) fn event(_: &super::Event<'_>) {}
    pub(super) fn background(_: &str, _: &super::BackgroundEvent<'_>) {}
    pub(super) fn mistake(_: &std::panic::Location<'_>, _: &crate::error::LockError) {}
    pub(super) fn other_request(_: &std::panic::Location<'_>, _: &crate::error::LockError) {}
    pub(super) fn master_fails(_: &str, _: &crate::error::BackendError) {}
    pub(super) fn backend_failure(_: &crate::error::BackendError) {}
    pub(super) fn result_given_up(_: super::Subject<'_>) {}
    pub(super) fn value_given_up(_: super::Subject<'_>, _: &crate::error::BackendError) {}
    pub(super) fn possible_deadlock(_: &super::NestedWait<'_>) {}
    pub(super) fn cut_off(_: super::CutOff, _: super::Subject<'_>, _: &str) {}
    pub(super) fn not_run(_: &std::panic::Location<'_>, _: &crate::error::LockError) {}
    pub(crate) fn advise(_: &str) {}
    pub(crate) fn resolved(_: &crate::key::LockKey, _: bool) {}
    pub(crate) fn started(_: &str, _: Option<&str>, _: &str) {}
}

use std::cell::RefCell;
use std::sync::Arc;

pub(crate) use background_event::BackgroundEvent;
pub(crate) use cut_off::CutOff;
pub(crate) use event::Stuck;
pub use event::{Event, Subject};
#[cfg(feature = "cli")]
pub(crate) use mistakes::silence_stderr;
pub(crate) use mistakes::{CallSite, report_unreached};
pub(crate) use nested_wait::NestedWait;
pub(crate) use observer::{Hook, Observer};
pub(crate) use silence::{is_silenced, silence_process};
#[cfg(feature = "tracing")]
pub(crate) use silence::{log_line, may_trace};
pub(crate) use span::{CallSpan, in_current_span};
pub(crate) use stuck::{StuckCalls, StuckCounts};
pub(crate) use trace::{advise, resolved, started};

pub(crate) use crate::key::NO_TEMPLATE;

thread_local! {
    /// The observer of the manager whose watchdog runs on this thread. Events of the storage go to it.
    static OBSERVER: RefCell<Arc<Observer>> = RefCell::default();
}

/// Sets the observer of this thread, which is a watchdog's.
pub(crate) fn observe_here(observer: Arc<Observer>) {
    OBSERVER.set(observer);
}

/// Emits an event of the storage. Events of a lock are emitted by its [`Acquisition`](crate::acquisition::Acquisition), which knows the
/// observer on every thread.
pub(crate) fn emit(event: &Event<'_>) {
    let observer = OBSERVER.with_borrow(Arc::clone);
    // A manager without calls only learns of a failing master from its connection.
    if let Event::Backend {
        address,
        failure: Some(error),
        is_node: true,
        ..
    } = *event
    {
        observer.warn_of_master(address, error);
    }
    observer.emit_backend_event(event);
}

/// Logs that a master of this thread's quorum fails or doesn't count, at most once a minute.
#[cfg(feature = "quorum")]
pub(crate) fn warn_of_master(address: &str, error: &crate::error::BackendError) {
    let observer = OBSERVER.with_borrow(Arc::clone);
    observer.warn_of_master(address, error);
}

/// Says that this thread's backend is a quorum, which is reached when this many of its masters are.
#[cfg(feature = "quorum")]
pub(crate) fn expect_masters(majority: usize) {
    OBSERVER.with_borrow(|observer| observer.expect_masters(majority));
}

/// Logs and counts an event of the job or the leader with this key.
pub(crate) fn background(key: &'static str, event: &BackgroundEvent<'_>) {
    trace::background(key, event);
    if !is_silenced() {
        metrics::background(key, event);
    }
}
