//! A program as data.

use tests_postgres::Kind;

/// A request that is made twice, and what happens beside the first one.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) client: Kind,
    pub(crate) isolation: Isolation,
    pub(crate) request: Request,
    pub(crate) beside: Beside,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// `None` if the calls have `transaction`, so that each has a transaction of its own.
    pub(crate) caller: Option<Caller>,
    pub(crate) calls: Vec<Call>,
    pub(crate) is_joined: bool,
}

/// The code that has the transaction around calls with `within`. It rolls back after every error but a function's own.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) writes_before: bool,
    pub(crate) writes_after: bool,
    pub(crate) commits_after_err: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) form: Form,
    pub(crate) key: Key,
    pub(crate) steps: Vec<Step>,
    pub(crate) end: End,
    /// The code around a call with `within` begins a savepoint for it, and rolls that back after an error.
    pub(crate) is_in_savepoint: bool,
}

/// Each key has a balance, which only its functions change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    A,
    B,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Form {
    pub(crate) lock: Lock,
    pub(crate) once: bool,
    pub(crate) mode: Mode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    /// The attribute with `within`.
    Within,
    /// `acquire_within`, or with `once` `claim_within`.
    Manual,
    /// The attribute with `transaction`.
    Transaction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Queue,
    Reject,
    Skip(Returns),
}

/// The return type in skip mode. In the other modes, a function returns a `Result` of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Returns {
    Unit,
    /// `()`, with an `or_else` that ignores retryable errors. Only `within` has it.
    UnitOrElse,
    Option,
    ResultOfUnit,
    ResultOfOption,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Write,
    /// Reads the balance of the function's key, and writes it back with one more.
    Deposit,
    /// Updates the row that [`Beside::RowHolder`] has.
    UpdateWantedRow,
    /// One half of a write skew. [`Beside::Skew`] is the other.
    Skew,
    Fail {
        ignores_error: bool,
    },
    Savepoint {
        end: SavepointEnd,
        ignores_error: bool,
    },
    /// Sends a query, and drops it before it ends.
    DropQuery {
        fails: bool,
    },
    /// Only the inner function's own `Err` can be ignored.
    Call {
        call: Box<Call>,
        ignores_err: bool,
    },
    /// `COMMIT` or `ROLLBACK` as plain SQL.
    EndTransaction {
        commits: bool,
        begins_another: bool,
    },
    /// Waits until the first request is blocked or over. Only [`Beside::Holder`] has this step.
    Hold,
}

/// What becomes of the client's own nested transaction, in which a row is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SavepointEnd {
    Released,
    RolledBack,
    RolledBackAfterError,
    /// It waits behind a query that was dropped too.
    DroppedWhileBeginning {
        query_fails: bool,
    },
    DroppedWhileRunning {
        query_fails: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Ok,
    /// A function that can't return an error just returns.
    Err,
    Panic,
    /// The call is dropped at its first await. Its function has no steps, and mostly doesn't begin.
    DroppedAtOnce,
    /// The call is dropped while its function awaits.
    Dropped,
    /// The function returns `Ok`, and the call is dropped if it awaits after that.
    DroppedAfterOk,
}

/// `at` counts the points of the first request. It has one before each call, each step and each end, and one inside each deposit.
#[derive(Clone, Debug)]
pub(crate) enum Beside {
    Nothing,
    /// A second caller of the key A, who comes later.
    Latecomer {
        request: Request,
        at: usize,
    },
    /// A second caller of the key A, whose function runs already.
    Holder(Request),
    /// A transaction that has updated a row, and ends when the first request waits for it.
    RowHolder {
        commits: bool,
    },
    Skew {
        at: usize,
    },
}

impl Form {
    /// Whether the return type has no room for an error.
    pub(crate) fn is_mute(self) -> bool {
        matches!(
            self.mode,
            Mode::Skip(Returns::Unit | Returns::UnitOrElse | Returns::Option)
        )
    }

    /// Whether the return type has room for a value.
    pub(crate) fn has_value(self) -> bool {
        !matches!(
            self.mode,
            Mode::Skip(Returns::Unit | Returns::UnitOrElse | Returns::ResultOfUnit)
        )
    }
}

impl Request {
    /// One call with `once`, which writes a row. It shows whether the key is free.
    pub(crate) fn probe(&self, key: Key) -> Self {
        let lock = self.caller.map_or(Lock::Transaction, |_| Lock::Within);
        let (once, mode) = (true, Mode::Queue);
        let call = Call {
            form: Form { lock, once, mode },
            key,
            steps: vec![Step::Write],
            end: End::Ok,
            is_in_savepoint: false,
        };
        Self {
            caller: self.caller.map(|_| Caller::default()),
            calls: vec![call],
            is_joined: false,
        }
    }
}
