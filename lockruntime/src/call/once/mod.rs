//! Functions that run once: their values are stored, and later calls return them.

mod attempt;
mod digest;
mod effect;
mod json;
mod opaque;
#[cfg(feature = "testing")]
pub(crate) mod original;
mod output;
#[cfg(feature = "testing")]
pub(crate) mod probe;

use std::future::Future;
use std::sync::Arc;

use crate::error::LockError;
use crate::stored::OnceCall;
use crate::telemetry::CallSite;
pub(crate) use attempt::Attempt;
#[cfg(any(feature = "actix", feature = "axum"))]
pub(crate) use attempt::Responded;
pub use effect::{StartedEffect, start_effect};
#[cfg(any(feature = "actix", feature = "axum"))]
pub(crate) use json::warn_of_lost_value;
pub(crate) use json::{read_without_lending, write_if_readable};
pub use opaque::*;
pub use output::*;

/// Gives a user's call its fingerprint. A replay test also keeps the texts, to explain a change.
#[inline]
pub(crate) fn set_fingerprint(call: &OnceCall, text: &str, extras: &str) {
    #[cfg(feature = "testing")]
    probe::note_fingerprint(text, extras);
    call.set_fingerprint(text, extras);
}

/// Runs the function, unless its call refuses to. If it succeeds, its lock is released together with its value.
pub async fn stored<R, F: Future<Output = R>>(
    call: Arc<OnceCall>,
    format: Format<R>,
    function: F,
) -> Result<R, LockError> {
    let attempt = Attempt::begin(call)?;
    let output = attempt.around(function).await;
    // A stored decline, or a stranger's 403, would lock the owner out until it expires.
    if (format.has_error_status)(&output) && attempt.has_done_nothing() {
        attempt.fail();
        return Ok(output);
    }
    match (format.write)(&output, StoredIn::Backend) {
        Some(json) => attempt.succeed(json.ok()),
        None => attempt.fail(),
    }
    Ok(output)
}

/// Like [`replay`], for the error that the user gets. Counts and logs it.
pub(crate) fn replay_or_report<R>(
    format: Format<R>,
    error: LockError,
    site: CallSite,
    template: &'static str,
) -> Result<R, LockError> {
    replay(format, error).map_err(|error| {
        site.report_mismatch(template, &error);
        site.report(error)
    })
}

/// The stored value, if `error` says that there is one.
pub(crate) fn replay<R>(format: Format<R>, error: LockError) -> Result<R, LockError> {
    let LockError::AlreadyDone { key, mode, value } = error else {
        return Err(error);
    };
    #[cfg(feature = "testing")]
    probe::read_back(format, &value);
    let cause = match value.json().map(format.read) {
        Some(Ok(output)) => return Ok(output),
        // without the parser's message, which may contain personal data
        Some(Err(_)) => format!(
            "the stored value can't be deserialized as {} (if you added a field, give it \
             `#[serde(default)]`)",
            std::any::type_name::<R>()
        ),
        None => "the value was too large to store, or JSON can't represent it, or it reads back \
                 as another (as with `#[serde(skip_deserializing)]`), or the key was resolved \
                 without one, or the function's writes were committed before it finished, in \
                 which case its work may be incomplete"
            .to_owned(),
    };
    // With `transaction`, a call can't tell the backend's copy from a value that is only there.
    let reason = if value.is_replaceable {
        format!(
            "{cause}. If the type doesn't read back all that it writes, correct the type first, or \
             calls would get a changed value; the first call's log has a warning then. Unless \
             another function shares this key, or this one has `transaction`, you \
             can then correct the value: lockctl resolve KEY --done JSON --replace, with this \
             service's --app and --env. The JSON is only the T of a Result<T, E> or Json<T>, and \
             lockctl resolve --help has the other types"
        )
    } else {
        cause
    };
    Err(LockError::NoResult {
        key,
        mode,
        reason,
        claimed: false,
    })
}
