//! Asks the backend whether it keeps its data, which calls that refuse rely on.

use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use super::Watchdog;
use crate::acquisition::Acquisition;
use crate::backend::{Backend, BackendError, BackendErrorKind, BoxFuture, DurabilityProof};
use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;
use crate::telemetry;

const IN_MEMORY: &str = "LOCK_URL is memory://, but a call has on_interrupted = \"refuse\" or \
    on_mark = \"refuse\". Results and marks are lost when this process exits, and other instances \
    don't see them, so a retry can pay again. In production, point LOCK_URL at a server";

/// What a manager does before a call that refuses.
#[derive(Clone, Copy)]
pub(crate) enum DurabilityCheck {
    Off,
    /// The environment has chosen `memory://`, which is right on a laptop and wrong in production.
    WarnOnce,
    /// The same in a release build, which is what production runs.
    Refuse,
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
        let check = move |backend: &dyn Backend| -> BoxFuture<_> {
            let check = backend.check_durability(&record);
            let silence = no_answer(&backend.name());
            Box::pin(async move { clock::within(limit, check).await.unwrap_or(Err(silence)) })
        };
        let proof = self.call(check).await?;
        *lock(&self.0.durability.proof) = Some(proof.clone());
        Ok(proof)
    }

    /// Whether a call with `on_mark = "refuse"` must ask the backend if it has lost its marks.
    pub(crate) fn checks_data_loss(&self, record: &str) -> Result<bool, BackendError> {
        match self.0.durability.check {
            DurabilityCheck::AskBackend => Ok(true),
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
         LockManager::memory(), or with check_durability(false)"
    );
    BackendError::new(BackendErrorKind::Unsupported, message)
}

fn no_answer(backend: &str) -> BackendError {
    let message = format!(
        "{backend} hasn't yet answered whether it keeps its data, so this call with \
         on_interrupted = \"refuse\" didn't start; try again. If this lasts, run `lockctl doctor`, \
         and see check_durability on the manager's builder"
    );
    BackendError::new(BackendErrorKind::Timeout, message)
}
