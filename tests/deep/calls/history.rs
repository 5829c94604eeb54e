//! What the user of a program could see. Nothing here comes from the library's internals.

use lockruntime::LossReason;

use crate::program::{Fault, Lock};

/// A moment of virtual time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct At {
    pub(crate) ms: u64,
    /// Orders the events of one millisecond.
    pub(crate) order: u64,
}

/// The moment of an event that hasn't happened. You can add a duration to it without an overflow.
pub(crate) const NEVER: At = At {
    ms: u64::MAX / 2,
    order: 0,
};

impl Default for At {
    fn default() -> Self {
        NEVER
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) calls: Vec<Call>,
    pub(crate) effects: Vec<Effect>,
    pub(crate) handlers: Vec<Handler>,
    pub(crate) outages: Vec<Outage>,
    pub(crate) forgotten: Vec<(char, At)>,
    pub(crate) shutdown: Option<Shutdown>,
    pub(crate) lines: Vec<Line>,
    /// The number of panics that the program didn't ask for.
    pub(crate) panics: usize,
    /// When the interpreter dropped the tasks of a program that made no progress.
    pub(crate) gave_up: At,
    pub(crate) end: End,
}

/// Where a step runs. The numbers of calls and handlers are their indices in the [`History`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Place {
    pub(crate) manager: usize,
    /// The innermost locked function of this task.
    pub(crate) caller: Option<usize>,
    /// That function, or else the one that has spawned this task with `scope`.
    pub(crate) part_of: Option<usize>,
    /// The innermost function or guard, across any spawn.
    pub(crate) under: Option<usize>,
    pub(crate) handler: Option<usize>,
}

/// One call. Its *body* is its function, or the work under its guard.
#[derive(Debug, Default)]
pub(crate) struct Call {
    pub(crate) index: usize,
    pub(crate) step: usize,
    pub(crate) lock: Lock,
    pub(crate) place: Place,
    pub(crate) called: At,
    pub(crate) started: At,
    /// When the body released its lock early.
    pub(crate) released: At,
    pub(crate) ended: At,
    pub(crate) returned: At,
    pub(crate) body: Body,
    pub(crate) outcome: Outcome,
    pub(crate) tokens: Vec<(char, u64)>,
    pub(crate) found_mark: bool,
    /// The running bodies whose `is_held` was true when this one started.
    pub(crate) holders_at_start: Vec<usize>,
    pub(crate) is_held_at_end: bool,
    /// The call was dropped while its body ran, and `is_held` was already false.
    pub(crate) is_dropped_late: bool,
    pub(crate) is_error_inner: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Body {
    #[default]
    NotRun,
    Running,
    Ok,
    Err,
    Panicked,
    /// The library has dropped it, while its call went on.
    Stopped,
    /// It was dropped with its call.
    Dropped,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Outcome {
    #[default]
    Pending,
    Ok,
    /// The body's own error.
    Err,
    /// The value of the call with this index.
    Replayed(usize),
    Skipped,
    Failed(Error),
    Dropped,
    Panicked,
}

/// The variant of a `LockError`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Error {
    Busy,
    WaitTimedOut,
    Backend,
    ShuttingDown,
    Interrupted,
    HoldCapReached,
    Lost(LossReason),
    /// `SelfDeadlock`, `Misuse` or `PermitsDiffer`.
    CannotNest,
}

#[derive(Debug, Default)]
pub(crate) struct Effect {
    pub(crate) place: Place,
    pub(crate) started: At,
    pub(crate) taken_back: At,
}

/// The future inside a `RunToEnd` step.
#[derive(Debug, Default)]
pub(crate) struct Handler {
    pub(crate) place: Place,
    /// When it was dropped unfinished.
    pub(crate) dropped: At,
}

#[derive(Debug)]
pub(crate) struct Outage {
    pub(crate) manager: usize,
    pub(crate) fault: Fault,
    pub(crate) started: At,
    pub(crate) healed: At,
}

#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    pub(crate) manager: usize,
    pub(crate) budget: u64,
    pub(crate) has_server: bool,
    pub(crate) requested: At,
    /// When the server returned. Without a server, there is nothing to drain.
    pub(crate) drained: At,
    pub(crate) returned: At,
}

/// A line of the log, at `info` or above.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) at: At,
    pub(crate) level: tracing::Level,
    pub(crate) key: Option<char>,
    /// The index of the call, unless the line names no function, or an annotated one.
    pub(crate) call: Option<usize>,
    pub(crate) text: String,
}

/// The keys in the backend, long after the last task has finished.
#[derive(Debug, Default)]
pub(crate) struct End {
    pub(crate) at: At,
    pub(crate) marked: Vec<char>,
    pub(crate) stored: Vec<char>,
    pub(crate) busy: Vec<char>,
}
