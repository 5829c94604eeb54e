//! Asks the backend whether it keeps its data, which calls that refuse rely on.

use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use super::Watchdog;
use crate::acquisition::Acquisition;
use crate::backend::{Backend, BackendError, BackendErrorKind, BoxFuture, DurabilityProof, Proof};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::telemetry;

const IN_MEMORY: &str = "the lock URL is memory://, but a call has on_interrupted = \"refuse\" or \
    on_mark = \"refuse\". Results and marks are lost when this process exits, and other instances \
    don't see them, so a retry can pay again. In production, point that URL at a server";

/// What a manager does before a call that refuses.
#[derive(Clone, Copy)]
pub(crate) enum DurabilityCheck {
    Off,
    /// A URL has chosen `memory://`, which is right on a laptop and wrong in production.
    WarnOnce,
    /// The same in a release build, which is what production runs.
    Refuse,
    /// The provider keeps what it has confirmed, so a call only asks whether all data is gone.
    OnlyDataLoss,
    AskBackend,
}

impl DurabilityCheck {
    pub(crate) fn for_memory_url(is_debug_build: bool) -> Self {
        if is_debug_build {
            Self::WarnOnce
        } else {
            Self::Refuse
        }
    }
}

/// Covers every lock, but leaves each call to ask about a loss of data after its grant.
struct ProvidersWord;

impl Proof for ProvidersWord {
    fn covers(&self, _record: &str) -> bool {
        true
    }

    fn is_safe_at_once(&self, _record: &str, _since: Moment) -> bool {
        false
    }
}

/// The backend's latest proof. It saves most calls the way to the watchdog's thread.
#[derive(Clone)]
pub(super) struct Durability {
    check: DurabilityCheck,
    proof: Arc<Mutex<Option<DurabilityProof>>>,
}

impl Durability {
    pub(super) fn new(check: DurabilityCheck) -> Self {
        let proof = match check {
            DurabilityCheck::Off => Some(DurabilityProof::new(|_| true)),
            DurabilityCheck::WarnOnce => {
                let warning = Once::new();
                Some(DurabilityProof::new(move |_| {
                    warning.call_once_force(|_| telemetry::advise(IN_MEMORY));
                    true
                }))
            }
            DurabilityCheck::OnlyDataLoss => Some(DurabilityProof(Arc::new(ProvidersWord))),
            DurabilityCheck::Refuse | DurabilityCheck::AskBackend => None,
        };
        let proof = Arc::new(Mutex::new(proof));
        Self { check, proof }
    }
}

impl Watchdog {
    /// The latest proof, if it says that this lock's server keeps its data.
    pub(crate) fn find_proof(&self, record: &str) -> Option<DurabilityProof> {
        let proof = lock(&self.0.durability.proof).clone();
        proof.filter(|proof| proof.0.covers(record))
    }

    /// Whether a call that started at `since` needs neither a check nor a confirmation.
    pub(crate) fn is_safe_at_once(&self, record: &str, since: Moment) -> bool {
        let proof = lock(&self.0.durability.proof).clone();
        proof.is_some_and(|proof| proof.0.is_safe_at_once(record, since))
    }

    /// Waits for at most `limit` until a failover would keep this call's mark.
    pub(crate) async fn confirm_mark(
        &self,
        proof: &DurabilityProof,
        call: &Acquisition,
        limit: Duration,
    ) -> Result<(), BackendError> {
        if let DurabilityCheck::OnlyDataLoss = self.0.durability.check {
            return self
                .ask_in_time(limit, |backend| backend.check_data_loss())
                .await;
        }
        match (proof.0).confirm_mark(&call.spec.record, call.ticket, call.since, limit) {
            Some(confirmation) => self.call(|_| confirmation).await,
            None => Ok(()),
        }
    }

    /// Checks this lock's server. If it gives no answer within `limit`, the error is transient.
    pub(crate) async fn check_durability(
        &self,
        record: Arc<str>,
        limit: Duration,
    ) -> Result<DurabilityProof, BackendError> {
        if let DurabilityCheck::Refuse = self.0.durability.check {
            return Err(refuse_memory());
        }
        let check = self.ask_in_time(limit, move |backend| backend.check_durability(&record));
        let proof = check.await?;
        *lock(&self.0.durability.proof) = Some(proof.clone());
        Ok(proof)
    }

    async fn ask_in_time<T: Send + 'static>(
        &self,
        limit: Duration,
        ask: impl FnOnce(&dyn Backend) -> BoxFuture<Result<T, BackendError>> + Send + 'static,
    ) -> Result<T, BackendError> {
        let ask = move |backend: &dyn Backend| -> BoxFuture<_> {
            let answer = ask(backend);
            let silence = no_answer(&backend.name());
            Box::pin(async move { clock::within(limit, answer).await.unwrap_or(Err(silence)) })
        };
        self.call(ask).await
    }

    /// Whether a call with `on_mark = "refuse"` must ask the backend if it has lost its marks.
    pub(crate) fn checks_data_loss(&self, record: &str) -> Result<bool, BackendError> {
        match self.0.durability.check {
            DurabilityCheck::AskBackend | DurabilityCheck::OnlyDataLoss => Ok(true),
            DurabilityCheck::Refuse => Err(refuse_memory()),
            // Their proof covers everything, and gives the warning.
            DurabilityCheck::Off | DurabilityCheck::WarnOnce => {
                Ok(self.find_proof(record).is_none())
            }
        }
    }
}

fn refuse_memory() -> BackendError {
    let message = format!(
        "{IN_MEMORY}. A release build refuses such calls, unless you create the manager with \
         LockManager::memory(), or with durability(Durability::Off)"
    );
    BackendError::new(BackendErrorKind::Unsupported, message)
}

fn no_answer(backend: &str) -> BackendError {
    let message = format!(
        "{backend} hasn't yet answered whether it keeps its data, so this call with \
         on_interrupted = \"refuse\" didn't start; try again. If this lasts, run `lockctl doctor`, \
         and see `durability` on the manager's builder"
    );
    BackendError::new(BackendErrorKind::Timeout, message)
}
