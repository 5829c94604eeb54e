//! The state of one call with `within`, and its events. `entering.rs` has what comes before the
//! function, `ending.rs` what follows it, and `sending.rs` how both send their statements.

use std::sync::Once;

use tokio::sync::oneshot;

use super::sql::TxName;
use super::turns::{Start, Turn};
use crate::acquisition::CallSpec;
use crate::call::{CallSpecs, nesting, run_to_end};
use crate::error::LockError;
use crate::os::clock::{self, Moment};
use crate::schema::KEEP_NAMES;
use crate::schema::row::{RowId, UNNAMED};
use crate::stored::OnceCall;
use crate::telemetry::{self, CallSite, CallSpan, Event, Subject};
use crate::token::{FencingToken, OwnerToken};
use crate::watchdog::{CallWithoutLease, Watchdog};

/// Who drives a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    Attribute,
    /// `acquire_within` or `claim_within`. The library doesn't see the end of the work, so the call takes no turn.
    Request,
}

/// Where the errors of a call go.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorRoute {
    /// To the caller, who rolls back.
    Returned,
    /// To an `or_else` whose value has no room for an error. The caller will commit, so each
    /// statement gets a savepoint.
    OrElse,
    /// To the log. Each statement gets a savepoint, and the call panics if writes are lost anyway.
    Logged,
}

/// One call. The attribute's code and the manager's requests drive it: [`enter`](Self::enter), the function, and with `once` [`end`](Self::end).
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "users never see it")]
pub struct WithinCall {
    /// One for each key, in the order in which all processes lock them. There is at least one.
    pub(super) specs: Vec<CallSpec>,
    /// Only for events and timers, and so that a shutdown waits for a function that runs to its end.
    pub(super) watchdog: Watchdog,
    /// Names the call in events.
    pub(super) owner: OwnerToken,
    /// The random text of its claim.
    pub(super) claim: OwnerToken,
    /// The manager's `cache_statements`, if it is set.
    pub(super) may_cache: Option<bool>,
    pub(super) caller: Caller,
    pub(crate) site: CallSite,
    pub(crate) error_route: ErrorRoute,
    /// The name of the transaction, once the call has its gates.
    pub(super) transaction: TxName,
    pub(super) turn: Option<Turn>,
    /// Says when the turn has come, while another call has it.
    pub(super) awaited_turn: Option<oneshot::Receiver<Start>>,
    pub(super) span: CallSpan,
    pub(super) began: Moment,
    /// When the call got its keys.
    entered: Option<Moment>,
    _running: Option<run_to_end::RunningOnce>,
    _unfinished: CallWithoutLease,
}

impl WithinCall {
    pub(crate) fn new(
        specs: CallSpecs,
        watchdog: Watchdog,
        may_cache: Option<bool>,
        caller: Caller,
        site: CallSite,
    ) -> Self {
        let span = CallSpan::new();
        span.run(|| specs.describe());
        let owner = OwnerToken::new(watchdog.process());
        let call = Self {
            specs: specs.into_sorted(),
            owner,
            claim: owner,
            watchdog,
            may_cache,
            caller,
            site,
            error_route: ErrorRoute::Returned,
            transaction: TxName::default(),
            turn: None,
            awaited_turn: None,
            span,
            began: clock::now(),
            entered: None,
            _running: None,
            _unfinished: CallWithoutLease::begin(),
        };
        if call.first().record.starts_with(UNNAMED) {
            static WARNED: Once = Once::new();
            WARNED.call_once(|| {
                telemetry::advise(&format!(
                    "`within` is using app=app&env=prod, so another service or environment with \
                     these names in this database would share its keys and results. {KEEP_NAMES}"
                ));
            });
        }
        call
    }

    /// Ends a call whose function must not run.
    pub(super) fn refuse(&mut self, error: LockError) -> LockError {
        self.turn = None;
        self.span.refused(&error);
        self.report(error)
    }

    /// The call has its keys and its turn, and the function starts next.
    pub(super) fn start(&mut self) {
        let now = clock::now();
        self.entered = Some(now);
        self.span.entered(None);
        let (token, waited) = (FencingToken::new(0), now.since(self.began));
        for lock in self.subjects() {
            self.emit(&Event::Acquired {
                lock,
                token,
                waited,
            });
        }
        run_to_end::note_lock(&self.watchdog);
        if self.first().once.is_some() {
            self._running = run_to_end::begin(|| Some(self.watchdog.clone()));
        }
    }

    /// Runs one poll of the function.
    pub(crate) fn run<T>(&self, poll: impl FnOnce() -> T) -> T {
        match &self.turn {
            Some(turn) => nesting::run_within(turn.chain(), || self.span.run(poll)),
            None => self.span.run(poll),
        }
    }

    /// The row's id, the key, and the call's random text.
    pub(super) fn claim_parameters(&self) -> [Vec<u8>; 3] {
        let (record, claim) = (&self.first().record, self.claim_text());
        [
            RowId::of(record).as_ref(),
            record.as_bytes(),
            claim.as_bytes(),
        ]
        .map(Vec::from)
    }

    pub(crate) fn first(&self) -> &CallSpec {
        self.specs.first().expect("a call has a key")
    }

    pub(super) fn once(&self) -> &OnceCall {
        self.first().once.as_ref().expect("the call has `once`")
    }

    /// Returns this call's part of its claim, the placeholder that the key's row holds until the
    /// result replaces it. The SQL function `lockruntime.claim` prepends the transaction's id.
    pub(super) fn claim_text(&self) -> String {
        format!("{}\n", self.claim)
    }

    /// Emits the event of a call that ends with this error.
    pub(super) fn report(&self, error: LockError) -> LockError {
        let has_failed = matches!(
            error,
            LockError::Backend { .. } | LockError::CommitUnknown { .. }
        );
        for lock in self.subjects().take(1) {
            self.emit(&match has_failed {
                true => Event::TransactionFailed {
                    lock,
                    error: &error,
                },
                false => Event::refused(lock, &error),
            });
        }
        nesting::failed(self.site.report(error))
    }

    fn subjects(&self) -> impl Iterator<Item = Subject<'_>> {
        self.specs.iter().map(|spec| Subject {
            key: &spec.key,
            template: spec.template,
            mode: spec.mode,
            owner: self.owner,
        })
    }

    fn emit(&self, event: &Event<'_>) {
        self.watchdog.observer().emit(event);
    }
}

/// The library doesn't see the end of the caller's transaction. So for events and metrics, the hold ends with the call.
impl Drop for WithinCall {
    fn drop(&mut self) {
        let Some(entered) = self.entered else { return };
        self.span.left("released");
        let (held, dropped) = (clock::now().since(entered), true);
        for lock in self.subjects() {
            self.emit(&Event::Released {
                lock,
                held,
                dropped,
            });
        }
    }
}
