//! Passes events on to the `metrics` crate. `docs/monitoring.md` lists the names. Labels never contain a key with its values.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use super::facade::{Key, Label, Level, Metadata, counter, gauge, histogram, with_recorder};
use crate::error::{BackendErrorKind, LossReason};
use crate::options::Mode;
use crate::telemetry::{BackgroundEvent, Event, Stuck, Subject};

macro_rules! count {
    ($name:literal, $lock:expr $(, $label:literal => $value:expr)*) => {
        counter!($name, "template" => $lock.template $(, $label => $value)*).increment(1)
    };
}

/// The metrics that each call records. Creating a key with labels is slow, so each is created once. Their number is a small multiple of the
/// number of templates.
static KEYS: RwLock<BTreeMap<[&str; 3], Key>> = RwLock::new(BTreeMap::new());

fn key(name: &'static str, template: &'static str, label: [&'static str; 2]) -> Key {
    let which = [template, label[1], name];
    if let Some(key) = KEYS
        .read()
        .unwrap_or_else(PoisonError::into_inner)
        .get(&which)
    {
        return key.clone();
    }
    let labels = [["template", template], label];
    let labels = labels.map(|[name, value]| Label::from_static_parts(name, value));
    // it is used until the program ends
    let key = Key::from_static_labels(name, Box::leak(Box::new(labels)));
    let mut keys = KEYS.write().unwrap_or_else(PoisonError::into_inner);
    keys.entry(which).or_insert(key).clone()
}

/// Records a duration.
fn record(name: &'static str, lock: Subject<'_>, label: [&'static str; 2], time: Duration) {
    let key = key(name, lock.template, label);
    let metadata = Metadata::new(module_path!(), Level::INFO, Some(module_path!()));
    // the histogram itself can't be kept, because a recorder may be installed later, or only for one thread
    with_recorder(|recorder| recorder.register_histogram(&key, &metadata)).record(time);
}

pub(crate) fn event(event: &Event<'_>) {
    match *event {
        Event::Acquired { lock, waited, .. } => {
            record(
                "lockruntime_wait_seconds",
                lock,
                ["mode", mode(lock)],
                waited,
            );
        }
        Event::Replayed { lock } => count!("lockruntime_replayed_total", lock),
        Event::Busy { lock, .. } => refused(lock, "busy"),
        Event::WaitTimedOut { lock, .. } => refused(lock, "wait_timed_out"),
        Event::Failed { lock, .. } => refused(lock, "failed"),
        Event::Waiting {
            lock,
            rank,
            joined: true,
        } => {
            #[expect(
                clippy::cast_precision_loss,
                reason = "a queue has fewer than 2^52 callers"
            )]
            histogram!("lockruntime_queue_rank", "template" => lock.template).record(rank as f64);
        }
        Event::Waiting { .. } => {}
        Event::Withdrawn { lock } => count!("lockruntime_withdrawn_total", lock),
        Event::Renewed { lock } => count!("lockruntime_renewals_total", lock, "result" => "ok"),
        Event::RenewalFailed { lock, .. } => {
            count!("lockruntime_renewals_total", lock, "result" => "failed");
        }
        Event::Released {
            lock,
            held,
            dropped,
        } => {
            let release = if dropped { "background" } else { "awaited" };
            record("lockruntime_hold_seconds", lock, ["release", release], held);
        }
        Event::ReleaseFailed { lock, .. } => count!("lockruntime_release_failures_total", lock),
        Event::NotOurs { lock } => count!("lockruntime_lost_total", lock, "reason" => "not_held"),
        Event::Lost { lock, reason, .. } => {
            count!("lockruntime_lost_total", lock, "reason" => cause(reason));
        }
        Event::CapReached { lock, .. } => count!("lockruntime_cap_reached_total", lock),
        Event::StuckHold { lock, .. } => stuck(lock, "hold"),
        Event::StuckWait { lock, .. } => stuck(lock, "wait"),
        Event::LongQueue { lock, .. } => stuck(lock, "queue"),
        Event::Backend {
            address, failure, ..
        }
        | Event::Node { address, failure } => {
            is_up(address, failure.is_none());
        }
        Event::TransactionEvicted { lock, .. } => {
            count!("lockruntime_transactions_evicted_total", lock);
        }
        Event::TransactionFailed { lock, error } => {
            count!("lockruntime_transactions_failed_total", lock);
            if let Some(error) = error.backend_failure() {
                backend_failure(lock, error.kind());
            }
        }
        Event::Found { .. } => {}
        Event::Interrupted {
            lock,
            dropped,
            failed_after_effect,
        } => {
            let cause = if failed_after_effect {
                "error"
            } else if dropped {
                "dropped"
            } else {
                "stopped"
            };
            count!("lockruntime_interrupted_total", lock, "cause" => cause);
        }
        Event::MarkFound { lock, refused } => {
            let action = if refused { "refused" } else { "ran" };
            count!("lockruntime_marks_found_total", lock, "action" => action);
        }
    }
}

pub(crate) fn backend_failure(lock: Subject<'_>, kind: BackendErrorKind) {
    count_backend_failure(lock.template, kind);
}

fn count_backend_failure(template: &'static str, kind: BackendErrorKind) {
    let kind = match kind {
        BackendErrorKind::Foreign => "foreign",
        BackendErrorKind::NoQuorum => "no_quorum",
        BackendErrorKind::NotReady => "not_ready",
        BackendErrorKind::NotReplicated => "not_replicated",
        BackendErrorKind::OutOfMemory => "out_of_memory",
        BackendErrorKind::Permission => "permission",
        BackendErrorKind::Protocol => "protocol",
        BackendErrorKind::ReadOnly => "read_only",
        BackendErrorKind::Timeout => "timeout",
        BackendErrorKind::Tls => "tls",
        BackendErrorKind::Unreachable => "unreachable",
        BackendErrorKind::Undeclared | BackendErrorKind::Unsupported => "unsupported",
    };
    counter!("lockruntime_backend_failures_total", "template" => template, "kind" => kind)
        .increment(1);
}

pub(crate) fn mismatch(template: &'static str, reason: &'static str) {
    counter!("lockruntime_mismatches_total", "template" => template, "reason" => reason)
        .increment(1);
}

pub(crate) fn background(key: &'static str, event: &BackgroundEvent<'_>) {
    let set = |name: &'static str, value: f64| gauge!(name, "template" => key).set(value);
    let count_failure = |kind: &'static str| {
        counter!("lockruntime_background_failures_total", "template" => key, "kind" => kind)
            .increment(1);
    };
    match *event {
        BackgroundEvent::JobScheduled(period) => {
            set("lockruntime_job_period_seconds", period.as_secs_f64());
        }
        BackgroundEvent::PeriodFinished(start) => {
            set(
                "lockruntime_job_finished_timestamp_seconds",
                start.as_secs_f64(),
            );
        }
        BackgroundEvent::JobDeadline(time) => {
            set(
                "lockruntime_job_deadline_timestamp_seconds",
                time.as_secs_f64(),
            );
        }
        BackgroundEvent::StatusFailed(kind) => count_backend_failure(key, kind),
        BackgroundEvent::IsLeading(is_leading) => set("lockruntime_leading", is_leading.into()),
        BackgroundEvent::StepFinished(time) => {
            set(
                "lockruntime_step_finished_timestamp_seconds",
                time.as_secs_f64(),
            );
        }
        BackgroundEvent::JobFailed { .. }
        | BackgroundEvent::JobGaveUp { .. }
        | BackgroundEvent::JobStopped { error: Some(_), .. } => {
            count_failure("run");
        }
        BackgroundEvent::LeaderFailed { kind, .. } => count_failure(kind),
        BackgroundEvent::Refused(_)
        | BackgroundEvent::CalendarStarted { .. }
        | BackgroundEvent::KeyShared { .. }
        | BackgroundEvent::NotLocked(_)
        | BackgroundEvent::JobStopped { error: None, .. }
        | BackgroundEvent::Elected(_)
        | BackgroundEvent::SteppedDown => {}
    }
}

pub(crate) fn availability(backend: &str, address: &str, is_available: bool) {
    let labels = [
        ("backend", backend.to_owned()),
        ("address", address.to_owned()),
    ];
    gauge!("lockruntime_backend_available", &labels).set(f64::from(is_available));
}

pub(crate) fn stuck_calls(template: &'static str, what: Stuck, count: u32) {
    let what = match what {
        Stuck::Wait => "wait",
        Stuck::Hold => "hold",
    };
    gauge!("lockruntime_stuck_calls", "template" => template, "what" => what).set(count);
}

fn refused(lock: Subject<'_>, reason: &'static str) {
    count!("lockruntime_refused_total", lock, "mode" => mode(lock), "reason" => reason);
}

fn stuck(lock: Subject<'_>, what: &'static str) {
    count!("lockruntime_stuck_total", lock, "what" => what);
}

fn is_up(address: &str, up: bool) {
    gauge!("lockruntime_backend_up", "address" => address.to_owned()).set(f64::from(u8::from(up)));
}

fn mode(lock: Subject<'_>) -> &'static str {
    match lock.mode {
        Mode::Queue => "queue",
        Mode::Reject => "reject",
        Mode::Skip => "skip",
    }
}

fn cause(reason: LossReason) -> &'static str {
    match reason {
        LossReason::LeaseOver => "lease_over",
        LossReason::Taken => "taken",
        LossReason::ShutDown => "shut_down",
        LossReason::WatchdogEnded => "watchdog_ended",
        LossReason::CapReached => "cap_reached",
        LossReason::Released => "released",
        LossReason::Fenced => "fenced",
    }
}
