//! Follows a mark, or all stored results, to whichever server is their master, until that server's
//! replicas have them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{self, try_join_all};

use super::requests::{Unconfirmed, Written};
use crate::backend::redis::connect::Supervisor;
use crate::backend::redis::operating::trial;
use crate::backend::redis::{CONNECT_LIMIT, RedisShared};
use crate::backend::{BackendError, BackendErrorKind, BoxFuture, Proof};
use crate::os::clock::{self, Moment};
use crate::token::OwnerToken;

/// The pause before the next attempt, in which a cluster's map or a connection can be replaced.
const PAUSE: Duration = Duration::from_millis(20);
/// How often a call that waits for a verdict on durability looks whether its master has changed.
const MASTER_RECHECK: Duration = Duration::from_millis(100);
/// How long `lockctl` waits for replicas. A bulk write can leave them behind for a while.
const WRITES_LIMIT: Duration = Duration::from_secs(10);

/// It doesn't keep the backend alive, because the manager's handles own it.
pub(crate) struct RedisProof(pub(crate) Weak<RedisShared>);

impl Proof for RedisProof {
    fn covers(&self, record: &str) -> bool {
        let master = self
            .0
            .upgrade()
            .and_then(|it| it.topology.master_of(record));
        master.is_some_and(|master| master.durability.has_pass())
    }

    fn is_safe_at_once(&self, _record: &str, since: Moment) -> bool {
        self.0.upgrade().is_some_and(|shared| {
            let server = shared.topology.single();
            server.is_some_and(|server| server.durability.is_safe_at_once(since))
        })
    }

    fn confirm_mark(
        &self,
        record: &Arc<str>,
        ticket: OwnerToken,
        _since: Moment,
        limit: Duration,
    ) -> Option<BoxFuture<Result<(), BackendError>>> {
        let shared = self.0.upgrade();
        let mark = Written {
            record: Arc::clone(record),
            ticket: Some(ticket),
        };
        Some(Box::pin(async move {
            match shared {
                Some(shared) => shared.confirm_mark(&mark, limit).await,
                None => Err(not_started("the lock manager has stopped")),
            }
        }))
    }
}

impl RedisShared {
    /// Waits for the verdict on the master of this lock, which may change meanwhile.
    pub(crate) async fn await_durability(&self, record: &str) -> Result<(), BackendError> {
        loop {
            // All masters are asked at once, so that only the first call waits for a round trip.
            for master in self.topology.masters() {
                master.durability.start();
            }
            let verdict = async {
                match self.topology.master_of(record) {
                    Some(master) => master.durability.await_verdict().await,
                    None => future::pending().await,
                }
            };
            if let Some(verdict) = clock::within(MASTER_RECHECK, verdict).await {
                return verdict;
            }
        }
    }

    async fn confirm_mark(&self, mark: &Written, limit: Duration) -> Result<(), BackendError> {
        let mut last_error = None;
        let attempts = async {
            loop {
                let outcome = match self.topology.master_of(&mark.record) {
                    Some(master) => master.confirm_mark(mark).await,
                    None => Err(Unconfirmed::OtherMaster),
                };
                let unconfirmed = match outcome {
                    Ok(()) => return Ok(()),
                    Err(unconfirmed) => unconfirmed,
                };
                clock::sleep(PAUSE).await;
                match unconfirmed {
                    Unconfirmed::NoMark => {
                        return Err(not_started(&format!(
                            "Redis at {} has lost this call's mark, as in a restart or a failover",
                            self.topology.name()
                        )));
                    }
                    Unconfirmed::OtherMaster => {
                        self.await_durability(&mark.record).await?;
                    }
                    Unconfirmed::Failed(error) if error.kind().is_transient() => {
                        last_error = Some(error);
                    }
                    Unconfirmed::Failed(error) => return Err(error),
                }
            }
        };
        match clock::within(limit, attempts).await {
            Some(outcome) => outcome,
            None => {
                let master = self.topology.master_of(&mark.record);
                Err(not_started(&self.explain_timeout(master, last_error)))
            }
        }
    }

    /// Waits until the replicas of each master have all that it has stored.
    pub(crate) async fn confirm_writes(&self) -> Result<(), BackendError> {
        let masters = self.topology.connections(CONNECT_LIMIT).await?;
        let confirmations = masters
            .iter()
            .map(|(at, _)| self.confirm_writes_at(at, WRITES_LIMIT));
        try_join_all(confirmations).await.map(drop)
    }

    /// Decides as for a payment, but without the check that the master keeps its data.
    pub(crate) async fn confirm_writes_at(
        &self,
        address: &str,
        limit: Duration,
    ) -> Result<(), BackendError> {
        let mut last_error = None;
        let attempts = async {
            // Each attempt has another key, because a cluster refuses new keys in a slot that moves.
            while let Some(record) = self.topology.unused_record(address, &trial::name()) {
                let all = Written {
                    record: record.into(),
                    ticket: None,
                };
                let outcome = match self.topology.master_at(address) {
                    Ok(master) => master.confirm(&all).await,
                    Err(error) => Err(Unconfirmed::Failed(error)),
                };
                match outcome {
                    Ok(()) => return Some(Ok(())),
                    Err(Unconfirmed::Failed(error)) if !error.kind().is_transient() => {
                        return Some(Err(error));
                    }
                    Err(Unconfirmed::Failed(error)) => last_error = Some(error),
                    Err(Unconfirmed::NoMark | Unconfirmed::OtherMaster) => {}
                }
                clock::sleep(PAUSE).await;
            }
            None
        };
        let outcome = clock::within(limit, attempts).await.flatten();
        outcome.unwrap_or_else(|| {
            let master = self.topology.master_at(address).ok();
            let message = self.explain_timeout(master, last_error);
            Err(BackendError::new(BackendErrorKind::NotReplicated, message))
        })
    }

    fn explain_timeout(
        &self,
        master: Option<Arc<Supervisor>>,
        last_error: Option<BackendError>,
    ) -> String {
        match (last_error, master) {
            (Some(error), _) => error.without_key().to_string(),
            (None, Some(master)) => format!(
                "Redis at {} hasn't confirmed in time that its replicas have its latest writes. {}",
                master.name(),
                master.explain_pause()
            ),
            (None, None) => format!(
                "the cluster at {} has no master for this key",
                self.topology.name()
            ),
        }
    }
}

fn not_started(reason: &str) -> BackendError {
    let message = format!(
        "{reason}. This call has on_interrupted = \"refuse\", so its function didn't start; try \
         again"
    );
    BackendError::new(BackendErrorKind::NotReplicated, message)
}
