//! A program as data: a tree of steps. All times are in milliseconds.

/// The keys of calls without `once`. Shared calls read `a` and `b`, and take permits of `p`.
pub(crate) const PLAIN_KEYS: [char; 3] = ['a', 'b', 'p'];
/// The keys of calls with `once`. Plain calls sometimes lock `x` too.
pub(crate) const ONCE_KEYS: [char; 3] = ['x', 'y', 'z'];
pub(crate) const PERMITS: u32 = 2;
pub(crate) const MANAGERS: usize = 3;
pub(crate) const USUAL_LEASE: u64 = 3_000;
/// No program runs for this long.
pub(crate) const LONG_TTL: u64 = 3_600_000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    /// Names the step in a failure's report.
    pub(crate) id: usize,
    pub(crate) action: Action,
    pub(crate) children: Vec<Step>,
}

/// Unless an action [is concurrent](Self::is_concurrent), its children run in order, up to the
/// first error.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// The root, which spawns each child.
    Program,
    Task {
        manager: usize,
        at: u64,
    },
    /// The children are the locked function, or the work under a guard.
    Call(Lock),
    Sleep(u64),
    Fail,
    Panic,
    /// `start_effect`, then the children, and then perhaps `did_not_happen`.
    Effect {
        taken_back: bool,
    },
    /// `HeldLock::release`, in the middle of a function.
    Release,
    Sequence,
    IgnoreError,
    RetryAfter(u64),
    Timeout(u64),
    Join,
    TryJoin,
    Select,
    Spawn {
        scope: bool,
        then: Handle,
    },
    /// The children use this manager, as a second one in their process.
    Manager(usize),
    /// `LockManager::run_to_end`, or the layer `RunToEnd`.
    RunToEnd {
        is_layer: bool,
    },
    Backend {
        fault: Fault,
        lasts: u64,
    },
    /// The backend loses this key's lock and its queue.
    Forget(char),
    Shutdown {
        budget: u64,
    },
    /// `serve`, with a server that returns once it has got `stop` and the children have finished.
    Serve {
        signal: u64,
        budget: u64,
    },
}

impl Action {
    pub(crate) fn is_concurrent(&self) -> bool {
        matches!(
            self,
            Self::Program | Self::Join | Self::TryJoin | Self::Select
        )
    }
}

/// What a step does with the task that it has spawned.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Handle {
    Await,
    Detach,
    AbortAfter(u64),
}

/// A fault between one manager and the backend.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    Slow(u64),
    Cut,
    LoseReplies,
    LoseHandoffs,
}

/// The options of one call.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Lock {
    pub(crate) form: Form,
    pub(crate) keys: Vec<char>,
    pub(crate) mode: Mode,
    pub(crate) wait: Option<u64>,
    pub(crate) lease: u64,
    pub(crate) max_hold: Option<u64>,
    pub(crate) min_hold: Option<u64>,
    /// The TTL.
    pub(crate) once: Option<u64>,
    /// `on_interrupted = "refuse"`.
    pub(crate) refuses: bool,
    /// `watchdog = false`.
    pub(crate) is_unrenewed: bool,
    pub(crate) is_shared: bool,
    /// `release = "background"`. A guard is dropped instead of released.
    pub(crate) in_background: bool,
    /// `on_lost = "continue"`.
    pub(crate) continues: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Form {
    #[default]
    Run,
    Attribute,
    Guard,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Mode {
    #[default]
    Queue,
    Reject,
    Skip,
}

impl Lock {
    /// Whether the API allows these options, and the interpreter has a way to pass them.
    pub(crate) fn is_valid(&self) -> bool {
        let is_list = self.keys.len() > 1;
        let fits_once = if self.once.is_some() {
            !(is_list || self.is_shared || self.continues || self.mode == Mode::Skip)
        } else {
            !self.refuses
        };
        let fits_form = match self.form {
            Form::Run => self.mode != Mode::Reject || self.once.is_some(),
            Form::Guard => self.once.is_none() && !self.continues,
            Form::Attribute => {
                let has_flag =
                    self.is_unrenewed || self.is_shared || self.in_background || self.continues;
                !is_list && !has_flag && self.min_hold.is_none()
            }
        };
        let fits_mode = self.wait.is_none() || self.mode == Mode::Queue;
        let mixes_sharing = self.is_shared && is_list && self.keys.contains(&'p');
        fits_once && fits_form && fits_mode && !mixes_sharing
    }

    pub(crate) fn has_permits(&self) -> bool {
        self.is_shared && self.keys == ['p']
    }
}
