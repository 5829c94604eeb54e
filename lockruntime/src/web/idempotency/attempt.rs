//! One request with a key: runs its handler under the key's lock, or finds the stored response.
//!
//! The lock is held until the response is recorded and stored. A body that has to be waited for goes to the client meanwhile, so the answer
//! can come before the attempt ends. That is why it is sent through a channel.

use std::future::Future;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::fingerprint::Fingerprint;
use super::{Settings, verdict};
use crate::call::once::{Responded, Storable, Written};
use crate::error::LockError;
use crate::key::{Key, LockKey, raw};
use crate::manager::OnceRequest;
use crate::options::Mode;
use crate::os::backoff::Backoff;
use crate::os::clock;
use crate::telemetry::CallSite;
use crate::web::response::{Accepted, Recordable, Recording, Replay, StoredResponse, record};

const TEMPLATE: &str = "idempotency:<user>:<key>";
/// In responses that are repeated.
const REPLAYED: &str = "idempotency-replayed";
/// When a duplicate should ask again. The rest of the lease would say nothing, because the lease is renewed and most handlers are short.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The pauses of a duplicate that waits for the first response.
const POLLING: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));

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
// This derives methods instead of the traits, so that the entry can implement `Storable` itself.
#[serde(remote = "Self")]
struct Entry {
    /// `None` if the handler has finished, but its response couldn't be recorded.
    #[serde(flatten)]
    response: Option<StoredResponse>,
    /// See [`Fingerprint::form`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    form: Option<String>,
    /// See [`Fingerprint::path`]. A stored entry without one matches every path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<String>,
}

impl Entry {
    fn to_json(&self) -> serde_json::Result<Vec<u8>> {
        let mut json = Vec::new();
        Self::serialize(self, &mut serde_json::Serializer::new(&mut json))?;
        Ok(json)
    }
}

/// Unlike a user's value, an entry needn't be read back before it is stored.
#[diagnostic::do_not_recommend]
impl Storable for Entry {
    fn write(&self) -> Written {
        Some(self.to_json())
    }

    fn read(json: &[u8]) -> serde_json::Result<Self> {
        let mut deserializer = serde_json::Deserializer::from_slice(json);
        let entry = Self::deserialize(&mut deserializer)?;
        deserializer.end()?;
        Ok(entry)
    }
}

impl Attempt {
    pub(super) async fn run<R: Recordable, E>(
        self,
        handler: impl Future<Output = Result<R, E>>,
        status_of: fn(&E) -> Option<u16>,
        client: oneshot::Sender<Answer<R, E>>,
    ) {
        let mut client = Some(client);
        let mut answer = |answer| {
            // only the first answer counts, and an error means that the client has left
            drop(client.take().map(|client| client.send(answer)));
        };
        // These outlive the function, so that the client gets a finished handler's response even if the lock is lost.
        let (mut first, mut recording) = (None, None::<Recording<R::Body>>);
        let function = async || {
            #[cfg(feature = "tracing")]
            if crate::call::nesting::current().is_some_and(|lock| lock.was_interrupted()) {
                crate::telemetry::log_line!(
                    warn,
                    key = self.key,
                    "running the handler again after an interrupted request, which may repeat its \
                     work; protect its writes with `within`, or set `OnInterrupted::Refuse`"
                );
            }
            let response = verdict::run_handler(handler, status_of, &self.settings).await?;
            let mut entry = Entry {
                response: None,
                form: self.fingerprint.form.clone(),
                path: Some(self.fingerprint.path.clone()),
            };
            let responded = Responded::new(entry.to_json().ok());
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
            entry.response = recording.read().await.map(StoredResponse::without_cookies);
            responded.end();
            #[cfg(feature = "tracing")]
            if entry.response.is_none() {
                crate::telemetry::log_line!(
                    warn,
                    key = self.key,
                    largest_response = self.settings.largest_response,
                    "response is too large to store, or its body is incomplete; a retry will get \
                     status 500"
                );
            }
            Ok(entry)
        };
        let request = self.describe_request();
        let once = self.once().fingerprint(&self.fingerprint.exact);
        let once = once
            .marked_as(&request)
            .choose(self.settings.on_interrupted);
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
            Err(busy @ LockError::Busy { .. }) if !self.settings.wait.is_zero() => {
                self.wait_for_entry().await.unwrap_or(Err(busy))
            }
            Err(error) => Err(error),
        };
        let entry = match entry {
            Err(LockError::OtherRequest {
                key,
                mode,
                interrupted: false,
            }) if self.fingerprint.form.is_some() => self.same_form(key, mode).await,
            entry => entry,
        };
        answer(match entry.and_then(|entry| self.replay(entry)) {
            Ok(replay) => Answer::Replayed(replay),
            Err(mut error) => {
                if let LockError::Busy { remaining, .. } = &mut error {
                    *remaining = Some(RETRY_AFTER);
                }
                CallSite::caller().report_mismatch(TEMPLATE, &error);
                Answer::Failed(error)
            }
        });
    }

    /// An entry without a response, for the mark. Unlike the fingerprint, it has the whole path, and
    /// stays the same if a form is sent again with another boundary.
    fn describe_request(&self) -> Vec<u8> {
        let Fingerprint { exact, form, path } = &self.fingerprint;
        let entry = Entry {
            response: None,
            form: Some(form.as_ref().unwrap_or(exact).clone()),
            path: Some(path.clone()),
        };
        entry.to_json().unwrap_or_default()
    }

    fn build_key(&self) -> Key {
        raw(&self.key).template(TEMPLATE)
    }

    fn once(&self) -> OnceRequest<'_> {
        let mut lock = self.settings.locks.lock(self.build_key());
        if let Some(lease) = self.settings.lease {
            lock = lock.lease(lease);
        }
        let once = lock.once(self.settings.keep).in_middleware();
        // the recording has limited the body
        let once = once.largest_value(usize::MAX);
        once.on_interrupted(crate::options::OnInterrupted::Run)
    }

    /// Waits for the request that holds the key. `None` if that stores nothing in time, or if the
    /// backend can't tell.
    ///
    /// This polls instead of joining the lock's queue. After an unstored response, queued
    /// duplicates would get the lock in turn without running the handler, and their retries would
    /// queue behind them, so the key might never be free for a request that may run.
    async fn wait_for_entry(&self) -> Option<Result<Entry, LockError>> {
        let locks = &self.settings.locks;
        let released = async {
            let mut pauses = POLLING;
            // A manager that shuts down can't fetch the response, so don't hold up its server.
            // While `serve` only drains its requests, it still can.
            while !locks.watchdog().is_shutting_down()
                && locks
                    .snapshot(self.build_key())
                    .await
                    .is_ok_and(|lock| lock.held.is_some())
            {
                clock::sleep(pauses.advance()).await;
            }
        };
        // The response may have been stored during the last pause, so look even after a timeout.
        clock::within(self.settings.wait, released).await;
        let key = locks.resolve_key(&self.build_key(), Mode::Reject).ok()?;
        locks.result_ttl(key).await.ok()??;
        let once = self.once().fingerprint(&self.fingerprint.exact);
        match once.try_run(|| async { Err::<Entry, ()>(()) }).await {
            Ok(Ok(done)) => Some(Ok(done.value)),
            Err(error @ (LockError::OtherRequest { .. } | LockError::NoResult { .. })) => {
                Some(Err(error))
            }
            Ok(Err(())) | Err(_) => None,
        }
    }

    /// The stored entry, if it is that of the same form with another boundary.
    async fn same_form(&self, key: LockKey, mode: Mode) -> Result<Entry, LockError> {
        // a call without a fingerprint gets any stored value
        match self.once().try_run(|| async { Err::<Entry, ()>(()) }).await {
            Ok(Ok(done)) if done.value.form == self.fingerprint.form => Ok(done.value),
            Ok(Ok(_)) | Err(LockError::NoResult { claimed: false, .. }) => {
                Err(LockError::OtherRequest {
                    key,
                    mode,
                    interrupted: false,
                })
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
        let key = || LockKey::from_text(&self.key, usize::MAX).expect("the key is made of hashes");
        let mode = Mode::Reject;
        if entry.path.is_some_and(|path| path != self.fingerprint.path) {
            return Err(LockError::OtherRequest {
                key: key(),
                mode,
                interrupted: false,
            });
        }
        let response = entry.response.ok_or_else(|| LockError::NoResult {
            key: key(),
            mode,
            reason: "the key was resolved without a response, or the response's body was \
                     incomplete, or too large to store (for later requests, raise the layer's \
                     `largest_response`)"
                .to_owned(),
            claimed: false,
        });
        let response = response.map_err(|error| CallSite::caller().report(error))?;
        // An earlier release may have stored cookies.
        let replay = Replay::from(response.without_cookies()).readable_for(&self.accepted);
        Ok(replay.with_header(REPLAYED, "true"))
    }
}
