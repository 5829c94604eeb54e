//! The part of an error that a client may see, without a framework's types.

use std::time::Duration;

use super::refusal::{Refusal, retry_after};
use crate::error::LockError;

/// What a client may see of a [`LockError`], in any framework.
///
/// It has the [status](crate::guide::errors) and the texts of our responses for axum and actix-web.
/// Its `Display` is the problem's `detail`, which tells the client whether the work has started.
///
/// Neither `Display` nor `Debug` has a key or an address, even with
/// [`Redact::in_problems`](crate::Redact::in_problems), and it has no `source`. So log the
/// `LockError` yourself.
///
/// ```
/// use lockruntime::{LockManager, web::LockProblem};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), lockruntime::LockError> {
/// let locks = LockManager::memory();
/// let _guard = locks.lock("boleto:42").acquire().await?;
/// let error = locks.lock("boleto:42").try_acquire().await.unwrap_err();
///
/// let problem = LockProblem::from(&error);
/// assert_eq!(problem.status(), 409);
/// assert_eq!(problem.problem_type(), "urn:problem-type:lock-busy");
/// assert!(!problem.to_string().contains("boleto"));
/// # Ok(()) }
/// ```
///
/// Behind [`IdempotencyKeys`](super::IdempotencyKeys), convert the error in the handler's task, and
/// respond with its [`status`](Self::status). The layer then doesn't store a refusal that asks the
/// client to try again.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct LockProblem {
    status: u16,
    problem_type: String,
    title: &'static str,
    detail: &'static str,
    retry_after: Option<Duration>,
}

impl LockProblem {
    /// Returns the HTTP status, such as 409 for a busy lock.
    #[must_use]
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Returns the problem's [`type`](super#problem-types), such as `urn:problem-type:lock-busy`.
    /// It doesn't change between releases, so clients can match it.
    #[must_use]
    pub fn problem_type(&self) -> &str {
        &self.problem_type
    }

    /// Returns the problem's `title`, such as "Busy".
    #[must_use]
    pub fn title(&self) -> &'static str {
        self.title
    }

    /// Returns the time for the `Retry-After` header, which is the rest of the holder's lease,
    /// rounded up to whole seconds. Only the type `lock-busy` can have one.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }
}

impl From<&LockError> for LockProblem {
    fn from(error: &LockError) -> Self {
        let refusal = Refusal::of(error);
        Self {
            status: refusal.status,
            problem_type: refusal.problem_type(),
            title: refusal.title,
            detail: refusal.detail,
            retry_after: retry_after(error).map(Duration::from_secs),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::error::Error;

    use super::*;
    use crate::key::LockKey;
    use crate::options::Mode;
    use crate::redact::Redact;
    use crate::web::refusal::tests::every_form;

    /// Compares a problem with the parts of a framework's response.
    pub(in crate::web) fn assert_same(
        problem: &LockProblem,
        status: u16,
        retry_after: Option<&str>,
        body: &[u8],
    ) {
        assert_eq!(problem.status(), status);
        let retry_after = retry_after.map(|text| Duration::from_secs(text.parse().unwrap()));
        assert_eq!(problem.retry_after(), retry_after);
        let expected = serde_json::json!({
            "type": problem.problem_type(),
            "title": problem.title(),
            "status": problem.status(),
            "detail": problem.to_string(),
        });
        let body: serde_json::Value = serde_json::from_slice(body).unwrap();
        assert_eq!(body, expected);
    }

    #[test]
    fn only_the_source_and_the_alternate_form_have_the_address() {
        for error in every_form() {
            assert!(!error.to_string().contains(":6379"), "{error}");
            if let Some(source) = error.source() {
                let cause = source.to_string();
                assert!(cause.contains(":6379"), "{cause}");
                assert!(format!("{error:#}").contains(&cause), "{error:#}");
            }
        }
    }

    #[test]
    fn a_problem_has_no_key_address_or_source() {
        let key = LockKey::from_text("boleto:confidential", 512).unwrap();
        let shown_in_responses = LockError::Interrupted {
            key: key.redact(Redact::NOTHING.in_problems(), "boleto:<id>"),
            mode: Mode::Queue,
            nested: false,
        };
        for error in every_form().iter().chain([&shown_in_responses]) {
            let problem = LockProblem::from(error);
            let text = format!("{problem} {problem:?}");
            assert!(!text.contains("confidential"), "{text}");
            assert!(problem.source().is_none());
        }
    }
}
