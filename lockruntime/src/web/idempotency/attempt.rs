//! One request with a key: runs its handler under the key's lock, or finds the stored response.
//!
//! The lock is held until the response is recorded and stored. A body that has to be waited for goes to the client meanwhile, so the answer
//! can come before the attempt ends. That is why it is sent through a channel.

use std::future::Future;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::Settings;
use super::fingerprint::Fingerprint;
use crate::call::once::Responded;
use crate::error::LockError;
use crate::key::LockKey;
use crate::manager::OnceRequest;
use crate::options::Mode;
use crate::web::response::{Accepted, Recordable, Recording, Replay, StoredResponse, record};

/// In responses that are repeated.
const REPLAYED: &str = "idempotency-replayed";
/// When a duplicate should ask again. The rest of the lease would say nothing, because the lease is renewed and most handlers are short.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Attempt {
    pub(super) settings: Settings,
    pub(super) key: String,
    pub(super) fingerprint: Fingerprint,
    pub(super) accepted: Accepted,
}

pub(super) enum Answer<R, E> {
    /// What the handler returned.
    Handled(Result<R, E>),
    Replayed(Replay),
    Failed(LockError),
}

/// What is stored for a key.
#[derive(Serialize, Deserialize)]
struct Entry {
    /// `None` if the handler has finished, but its response couldn't be recorded.
    #[serde(flatten)]
    response: Option<StoredResponse>,
    /// See [`Fingerprint::form`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    form: Option<String>,
}

impl Attempt {
    pub(super) async fn run<R: Recordable, E>(
        self,
        handler: impl Future<Output = Result<R, E>>,
        client: oneshot::Sender<Answer<R, E>>,
    ) {
        let mut client = Some(client);
        let mut answer = |answer| {
            // only the first answer counts, and an error means that the client has left
            drop(client.take().map(|client| client.send(answer)));
        };
        // These outlive the function, so that the client gets a finished handler's response even if the lock is lost.
        let (mut first, mut recording) = (None, None::<Recording<R::Body>>);
        let function = async {
            let response = handler.await.map_err(Err)?;
            if !response.is_final() {
                return Err(Ok(response));
            }
            let form = self.fingerprint.form.clone();
            let mut entry = Entry {
                response: None,
                form,
            };
            let responded = Responded::new(serde_json::to_vec(&entry).ok());
            let (response, started) = record(response, self.settings.largest_response);
            first = Some(response);
            let recording = recording.insert(started);
            // without a runtime, nothing would poll the recording after the answer
            if recording.waits().await
                && Handle::try_current().is_ok()
                && let Some(response) = first.take()
            {
                answer(Answer::Handled(Ok(response)));
            }
            entry.response = recording.read().await;
            responded.end();
            #[cfg(feature = "tracing")]
            if entry.response.is_none() {
                tracing::warn!(
                    key = self.key,
                    largest_response = self.settings.largest_response,
                    "response is too large to store, or didn't end; a repeated request gets status 500"
                );
            }
            Ok(entry)
        };
        let once = self.once().fingerprint(&self.fingerprint.exact);
        let once = once.on_interrupted(self.settings.on_interrupted);
        let outcome = once.try_run(function).await;
        if recording.take().is_some() {
            if let Some(response) = first {
                answer(Answer::Handled(Ok(response)));
            }
            return;
        }
        let entry = match outcome {
            Ok(Ok(done)) => Ok(done.value),
            Ok(Err(not_final)) => return answer(Answer::Handled(not_final)),
            Err(LockError::OtherRequest { key, mode }) if self.fingerprint.form.is_some() => {
                self.same_form(key, mode).await
            }
            Err(error) => Err(error),
        };
        answer(match entry.and_then(|entry| self.replay(entry)) {
            Ok(replay) => Answer::Replayed(replay),
            Err(mut error) => {
                if let LockError::Busy { remaining, .. } = &mut error {
                    *remaining = Some(RETRY_AFTER);
                }
                Answer::Failed(error)
            }
        });
    }

    fn once(&self) -> OnceRequest<'_> {
        let lock = self.settings.locks.lock(&self.key);
        let mut lock = lock.template("idempotency:<user>:<key>");
        if let Some(lease) = self.settings.lease {
            lock = lock.lease(lease);
        }
        let once = lock.once(self.settings.keep).in_middleware();
        // the recording has limited the body
        once.largest_value(usize::MAX)
    }

    /// The stored entry, if it is that of the same form with another boundary.
    async fn same_form(&self, key: LockKey, mode: Mode) -> Result<Entry, LockError> {
        // a call without a fingerprint gets any stored value
        match self.once().try_run(async { Err::<Entry, ()>(()) }).await {
            Ok(Ok(done)) if done.value.form == self.fingerprint.form => Ok(done.value),
            Ok(Ok(_)) | Err(LockError::NoResult { claimed: false, .. }) => {
                Err(LockError::OtherRequest { key, mode })
            }
            // the entry has expired just now, so the client's next request runs the handler
            Ok(Err(())) => Err(LockError::Busy {
                key,
                mode,
                remaining: None,
                waiting: None,
                inner: false,
            }),
            Err(error) => Err(error),
        }
    }

    fn replay(&self, entry: Entry) -> Result<Replay, LockError> {
        let response = entry.response.ok_or_else(|| LockError::NoResult {
            key: LockKey::from_text(&self.key, usize::MAX).expect("the key is made of hashes"),
            mode: Mode::Reject,
            reason: "the response was too large to be stored, or didn't end".to_owned(),
            claimed: false,
        })?;
        let replay = Replay::from(response).readable_for(&self.accepted);
        Ok(replay.with_header(REPLAYED, "true"))
    }
}
