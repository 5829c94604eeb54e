//! Decides whether the application's callback, logger and recorder may still be called.

use crate::os::identity::ProcessFlag;

static IS_SILENCED: ProcessFlag = ProcessFlag::new();

/// Ends all reports of this process, because its exit has begun to wait. What they would call, such
/// as a Python interpreter, may be gone already.
pub(crate) fn silence_process() {
    IS_SILENCED.set(true);
}

#[inline]
pub(crate) fn is_silenced() -> bool {
    IS_SILENCED.is_set()
}

/// Also `false` in an exit handler, where `tracing-subscriber` would panic for its thread-locals.
#[cfg(feature = "tracing")]
#[inline]
pub(crate) fn may_trace() -> bool {
    !is_silenced() && !crate::os::blocking::are_thread_locals_gone()
}

/// Logs with the macro of `tracing` for this level. Every line of this crate goes through here.
#[cfg(feature = "tracing")]
macro_rules! log_line {
    ($level:ident, $($line:tt)*) => {
        if $crate::telemetry::may_trace() {
            tracing::$level!($($line)*);
        }
    };
}
#[cfg(feature = "tracing")]
pub(crate) use log_line;
