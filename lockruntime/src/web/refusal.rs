//! Maps each [`LockError`] to an HTTP status and a problem body, for every framework.

use std::cell::Cell;

use crate::error::LockError;
use crate::key::LockKey;

/// The content type of all responses.
pub(super) const PROBLEM_JSON: &str = "application/problem+json";

tokio::task_local! {
    pub(super) static REFUSED_WITH: Cell<Noted>;
}

/// The statuses of our errors that a handler has converted to responses.
#[derive(Clone, Copy, Default)]
pub(super) struct Noted {
    /// The status of the last error that [invites a retry](Refusal::invites_a_retry).
    pub(super) retry: Option<u16>,
    /// The status of the last error, if that [precedes a start](Refusal::precedes_a_start).
    pub(super) unstarted: Option<u16>,
}

impl Noted {
    #[cfg(any(feature = "actix", feature = "axum"))]
    pub(super) fn retry(status: u16) -> Self {
        Self {
            retry: Some(status),
            unstarted: Some(status),
        }
    }
}

/// Tells the idempotency layer around this handler, if any, about an error.
pub(super) fn note(mut noted: Noted) {
    let _no_layer = REFUSED_WITH.try_with(|earlier| {
        noted.retry = noted.retry.or(earlier.get().retry);
        earlier.set(noted);
    });
}

/// What a client sees of an error.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal {
    pub(super) status: u16,
    /// The end of the problem's `type`. Clients depend on it, so it must not change.
    name: &'static str,
    step: Step,
    pub(super) title: &'static str,
    pub(super) detail: &'static str,
}

/// What has become of the step that needed the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// It didn't start, and a later retry may succeed.
    Deferred,
    /// It didn't start, and a retry would fail too.
    Refused,
    Started,
}

impl Refusal {
    const NOT_RELEASED: Self = Self {
        status: 503,
        name: "lock-not-released",
        step: Step::Started,
        title: "Not released",
        detail: "This step ran, perhaps only partly, but the lock service didn't confirm its \
                 end. Check what was done before you try again.",
    };

    const MISCONFIGURED: Self = Self {
        status: 500,
        name: "lock-misconfigured",
        step: Step::Refused,
        title: "Internal server error",
        detail: "The service is misconfigured, so this step didn't start.",
    };

    /// Also tells [`IdempotencyKeys`](super::IdempotencyKeys) about a refusal that it must not
    /// store, or that needs no mark.
    pub(super) fn of(error: &LockError) -> Self {
        let refusal = Self::of_handler(error);
        note(Noted {
            retry: refusal.invites_a_retry().then_some(refusal.status),
            unstarted: refusal.precedes_a_start().then_some(refusal.status),
        });
        refusal
    }

    fn of_handler(error: &LockError) -> Self {
        let own = Self::of_own_call(error);
        if !error.is_inner() || error.lacks_permission() {
            return own;
        }
        Self {
            name: "lock-half-way",
            step: Step::Started,
            title: "Stopped half-way",
            detail: "This request started, but then failed to acquire a lock that it needs. Check \
                     what was done before you try again.",
            ..own
        }
    }

    /// Whether nothing has started, and a later retry may succeed.
    pub(super) fn invites_a_retry(&self) -> bool {
        self.step == Step::Deferred
    }

    /// Whether the step that needed the lock didn't start.
    fn precedes_a_start(&self) -> bool {
        self.step != Step::Started
    }

    /// The texts only speak of the step that needed the lock, because a handler may have done other work before it.
    pub(super) fn of_own_call(error: &LockError) -> Self {
        match error {
            LockError::Busy { .. } => Self {
                status: 409,
                name: "lock-busy",
                step: Step::Deferred,
                title: "Busy",
                detail: "Another request is using this resource, so this step didn't start. Try \
                         again later.",
            },
            LockError::WaitTimedOut { .. } => Self {
                status: 503,
                name: "lock-wait-timed-out",
                step: Step::Deferred,
                title: "Wait timed out",
                detail: "This request timed out waiting for other requests, so this step didn't \
                         start. Try again later.",
            },
            LockError::Lost { .. } => Self {
                status: 503,
                name: "lock-lost",
                step: Step::Started,
                title: "Lock lost",
                detail: "This request lost its lock and was stopped before it finished. Check \
                         what was done before you try again.",
            },
            LockError::HoldCapReached { .. } => Self {
                status: 504,
                name: "lock-hold-cap-reached",
                step: Step::Started,
                title: "Took too long",
                detail: "This request took too long and was stopped before it finished. Check \
                         what was done before you try again.",
            },
            LockError::ShuttingDown { .. } => Self {
                status: 503,
                name: "lock-shutting-down",
                step: Step::Deferred,
                title: "Shutting down",
                detail: "The service is shutting down, so this step didn't start. Try again.",
            },
            LockError::Backend { .. } if error.is_rolled_back() => Self {
                status: if error.is_safe_to_retry() { 503 } else { 500 },
                name: "lock-rolled-back",
                step: Step::Started,
                title: "Rolled back",
                detail: "This step ran, but its database writes were rolled back. Check what \
                        else was done before you try again.",
            },
            LockError::Backend { source, .. } if source.is_after_work() => Self {
                status: if error.lacks_permission() { 500 } else { 503 },
                ..Self::NOT_RELEASED
            },
            LockError::CommitUnknown { .. } => Self {
                status: if error.is_safe_to_retry() { 503 } else { 500 },
                name: "lock-commit-unknown",
                step: Step::Started,
                title: "Outcome unknown",
                detail: "This step ran, but it is unknown whether its changes were saved. Check \
                         what was done before you try again.",
            },
            LockError::Backend { .. } if error.lacks_permission() => Self::MISCONFIGURED,
            LockError::Backend { .. } => Self {
                status: 503,
                name: "lock-unavailable",
                step: Step::Deferred,
                title: "Lock unavailable",
                // A permanent error stays a 503, because a layer with `store_if` may store a 500.
                detail: if error.is_mistake() {
                    "The lock service needs an operator, so this step didn't start."
                } else {
                    "The lock service is unavailable, so this step didn't start. Try again later."
                },
            },
            LockError::Interrupted { .. } => Self {
                status: 409,
                name: "lock-interrupted",
                step: Step::Refused,
                title: "Interrupted earlier",
                detail: "An earlier attempt was interrupted, so this step didn't start again. An \
                         operator must check what that attempt did.",
            },
            LockError::InvalidKey { .. } => Self {
                status: 422,
                name: "lock-invalid-key",
                step: Step::Refused,
                title: "Invalid key",
                detail: "A value in this request is empty or invalid, so this step didn't start.",
            },
            LockError::OtherRequest { interrupted, .. } => Self {
                status: 422,
                name: "lock-other-request",
                step: Step::Refused,
                title: "Another request",
                detail: if *interrupted {
                    "This key was already used for a request with different content, so this step \
                     didn't start. The outcome of that request is unknown, so retry it unchanged, \
                     or check what it did."
                } else {
                    "This key was already used for a request with different content, so this step \
                     didn't start."
                },
            },
            LockError::NoResult { claimed: true, .. } => Self {
                status: 500,
                name: "lock-no-result",
                step: Step::Refused,
                title: "Begun earlier",
                detail: "An earlier attempt's outcome is unknown, so this step didn't start \
                         again. An operator must check what that attempt did.",
            },
            LockError::AlreadyDone { .. } | LockError::NoResult { .. } => Self {
                status: 500,
                name: "lock-no-result",
                step: Step::Refused,
                title: "Already done",
                detail: "This step has already been completed, so it didn't start again, but its \
                         result is not available.",
            },
            LockError::InvalidLease { what: "extend", .. } => Self {
                step: Step::Started,
                detail: "The service is misconfigured, so this step stopped after it had started. \
                         Check what was done before you try again.",
                ..Self::MISCONFIGURED
            },
            LockError::InvalidLease { .. }
            | LockError::Misuse { .. }
            | LockError::SharedThread { .. }
            | LockError::NotConfigured { .. }
            | LockError::SelfDeadlock { .. }
            | LockError::PermitsDiffer { .. }
            | LockError::InvalidPermits { .. }
            | LockError::Unsupported { .. } => Self::MISCONFIGURED,
        }
    }

    pub(super) fn problem_type(&self) -> String {
        format!("urn:problem-type:{}", self.name)
    }

    /// The content of the response.
    pub(super) fn problem(&self, error: Option<&LockError>) -> String {
        self.problem_value(error).to_string()
    }

    pub(super) fn problem_value(&self, error: Option<&LockError>) -> serde_json::Value {
        let mut problem = serde_json::json!({
            "type": self.problem_type(),
            "title": self.title,
            "status": self.status,
            "detail": self.detail,
        });
        let key = error.and_then(LockError::filled_key);
        if let Some(key) = key.and_then(LockKey::in_problems)
            && let Some(fields) = problem.as_object_mut()
        {
            fields.insert("lock".to_owned(), key.into());
        }
        problem
    }
}

/// After how many seconds the client may try again, if that is known.
pub(super) fn retry_after(error: &LockError) -> Option<u64> {
    let LockError::Busy {
        remaining,
        inner: false,
        ..
    } = error
    else {
        return None;
    };
    // rounded up, and at least one: after 0 seconds, the client would be refused again
    remaining.map(|left| (left.as_secs() + u64::from(left.subsec_nanos() > 0)).max(1))
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;
    use crate::error::{BackendError, BackendErrorKind, LossReason};
    use crate::options::{Mode, Sharing};
    use crate::redact::Redact;
    use crate::stored::{OnceCall, OnceOptions};

    /// Lists errors with their statuses. It doesn't compile unless every variant is there.
    macro_rules! of_every_variant {
        ($($variant:ident $fields:tt => $status:literal,)*) => {{
            let _is_exhaustive = |error: LockError| match error {
                $(LockError::$variant { .. } => {})*
            };
            vec![$((LockError::$variant $fields, $status)),*]
        }};
    }

    /// Errors of every variant, with content that responses must not contain.
    #[expect(unreachable_patterns, reason = "some variants have several responses")]
    pub(in crate::web) fn every_error() -> Vec<(LockError, u16)> {
        use BackendErrorKind as Kind;

        let key = || LockKey::from_text("boleto:confidential", 512).unwrap();
        let text = || "boleto:<confidential>".to_owned();
        let source = |kind| {
            BackendError::new(kind, "confidential:6379 is out of reach").with_source("confidential")
        };
        let down = || source(Kind::Unreachable);
        let mode = Mode::Queue;
        let inner = false;
        let second = Duration::from_secs(1);
        let alone = Sharing::Alone;
        let call = OnceCall::new(OnceOptions::new(second));
        let value = call.value_of(call.text(Some(text().into()))).ok().unwrap();
        of_every_variant! {
            Busy { key: key(), mode, remaining: Some(second), waiting: None, inner } => 409,
            WaitTimedOut { key: key(), mode, waited: second, rank: Some(7), inner } => 503,
            Lost { key: key(), mode, reason: LossReason::Taken } => 503,
            HoldCapReached { key: key(), mode, cap: second } => 504,
            SelfDeadlock { key: key(), mode, held: alone, requested: alone, in_transaction: false } => 500,
            PermitsDiffer { key: key(), mode, requested: alone, present: Sharing::Read } => 500,
            InvalidPermits { key: key(), mode } => 500,
            InvalidKey { template: text(), mode, reason: text() } => 422,
            Misuse { key: key(), mode, reason: text() } => 500,
            AlreadyDone { key: key(), mode, value } => 500,
            OtherRequest { key: key(), mode, interrupted: false } => 422,
            NoResult { key: key(), mode, reason: text(), claimed: false } => 500,
            NoResult { key: key(), mode, reason: text(), claimed: true } => 500,
            InvalidLease { key: key(), mode, what: "lease", lease: second, longest: second } => 500,
            NotConfigured { template: text(), mode, within: false } => 500,
            ShuttingDown { key: key(), mode, inner } => 503,
            ShuttingDown { key: key(), mode, inner: true } => 503,
            Backend { key: key(), mode, source: down(), inner } => 503,
            Backend { key: key(), mode, source: down().after_work(), inner } => 503,
            Backend { key: key(), mode, source: source(Kind::NoQuorum), inner } => 503,
            Backend { key: key(), mode, source: source(Kind::NotReplicated), inner } => 503,
            Backend { key: key(), mode, source: source(Kind::Permission), inner } => 500,
            Unsupported { key: key(), mode, what: "confidential" } => 500,
            Interrupted { key: key(), mode, nested: false } => 409,
            Interrupted { key: key(), mode, nested: true } => 409,
            SharedThread { key: key(), mode } => 500,
            CommitUnknown { key: key(), mode, source: down(), once: true } => 503,
            CommitUnknown { key: key(), mode, source: down(), once: false } => 500,
        }
    }

    /// Every variant, also as the error of an inner call and of a rollback.
    pub(in crate::web) fn every_form() -> Vec<LockError> {
        let errors = || every_error().into_iter().map(|(error, _)| error);
        let mut forms: Vec<_> = errors().collect();
        for mut error in errors() {
            error.set_inner();
            forms.push(error);
        }
        #[cfg(feature = "transaction")]
        for error in errors() {
            if let LockError::Backend { key, source, .. } = error {
                let error = LockError::from_backend(key, Mode::Queue, source.rolled_back());
                assert!(error.is_rolled_back());
                forms.push(error);
            }
        }
        forms
    }

    pub(in crate::web) fn busy(remaining: Option<Duration>) -> LockError {
        LockError::Busy {
            key: LockKey::from_text("boleto:42", 512).unwrap(),
            mode: Mode::Reject,
            remaining,
            waiting: None,
            inner: false,
        }
    }

    /// Checks a response's content against its status.
    pub(in crate::web) fn assert_problem(content: &[u8], status: u16) {
        let problem: serde_json::Value = serde_json::from_slice(content).unwrap();
        assert_eq!(problem["status"], status, "{problem}");
        let name = problem["type"]
            .as_str()
            .unwrap()
            .strip_prefix("urn:problem-type:lock-")
            .unwrap();
        assert!(
            name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-'),
            "{problem}"
        );
        assert!(!problem["title"].as_str().unwrap().is_empty(), "{problem}");
        assert!(!problem["detail"].as_str().unwrap().is_empty(), "{problem}");
        assert_eq!(problem.as_object().unwrap().len(), 4, "{problem}");
        assert!(!problem.to_string().contains("confidential"), "{problem}");
    }

    #[test]
    fn every_refusal_has_its_status_and_a_problem_without_internals() {
        for (error, status) in every_error() {
            let refusal = Refusal::of(&error);
            assert_eq!(refusal.status, status, "{error}");
            assert_problem(refusal.problem(Some(&error)).as_bytes(), status);
        }
    }

    #[test]
    fn the_table_of_errors_has_every_variant_with_its_statuses() {
        let mut expected: BTreeMap<String, Vec<u16>> = BTreeMap::new();
        for (error, _) in every_error() {
            let debug = format!("{error:?}");
            let variant = format!("`{}`", debug.split(' ').next().unwrap());
            let statuses = expected.entry(variant).or_default();
            statuses.push(Refusal::of(&error).status);
            statuses.dedup();
        }
        let lines = include_str!("../docs/errors.md").lines();
        let table = lines.skip_while(|line| !line.starts_with("| Error |"));
        let mut documented = BTreeMap::new();
        for row in table.skip(2).take_while(|line| !line.is_empty()) {
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            let statuses = cells[4].split([' ', ',']).flat_map(str::parse).collect();
            documented.insert(cells[1].to_owned(), statuses);
        }
        assert_eq!(documented, expected);
    }

    #[test]
    fn the_docs_list_the_problem_type_of_every_error() {
        for (error, _) in every_error() {
            let row = format!("//! | `{}` |", Refusal::of(&error).name);
            assert!(include_str!("mod.rs").contains(&row), "{row}");
        }
    }

    #[test]
    fn a_refusal_invites_a_retry_exactly_if_it_tells_the_client_so() {
        for (error, _) in every_error() {
            let refusal = Refusal::of(&error);
            let says_so = refusal.detail.contains("didn't start. Try again");
            assert_eq!(refusal.invites_a_retry(), says_so, "{error}");
        }
    }

    #[test]
    fn a_permanent_error_of_the_backend_asks_for_an_operator_and_is_not_stored() {
        use BackendErrorKind::{Foreign, Protocol, Tls, Undeclared, Unsupported};

        for kind in [Foreign, Protocol, Tls, Undeclared, Unsupported] {
            let key = LockKey::from_text("boleto:42", 512).unwrap();
            let error = LockError::from_backend(key, Mode::Queue, BackendError::new(kind, ""));
            let refusal = Refusal::of(&error);
            assert_eq!((refusal.status, refusal.name), (503, "lock-unavailable"));
            assert!(refusal.detail.contains("needs an operator"), "{kind:?}");
            assert!(!refusal.detail.contains("Try again") && refusal.invites_a_retry());
        }
    }

    #[test]
    fn a_refusal_precedes_a_start_exactly_if_it_tells_the_client_so() {
        for (error, _) in every_error() {
            let refusal = Refusal::of(&error);
            let says_so = refusal.detail.contains("didn't start");
            assert_eq!(refusal.precedes_a_start(), says_so, "{error}");
        }
    }

    #[test]
    fn an_error_answers_its_caller_as_its_response_answers_the_client() {
        for error in every_form() {
            let refusal = Refusal::of(&error);
            if refusal.step == Step::Started {
                assert!(error.may_have_run(), "{error}");
            }
            if error.is_safe_to_retry() {
                let has_transaction =
                    matches!(refusal.name, "lock-rolled-back" | "lock-commit-unknown");
                assert!(refusal.invites_a_retry() || has_transaction, "{error}");
                assert_eq!(error.may_have_run(), has_transaction, "{error}");
            }
        }
    }

    #[test]
    fn a_missing_permission_is_a_misconfiguration_even_in_a_nested_call() {
        let key = LockKey::from_text("boleto:42", 512).unwrap();
        let source = BackendError::new(BackendErrorKind::Permission, "");
        let mut error = LockError::from_backend(key, Mode::Queue, source);
        error.set_inner();
        let refusal = Refusal::of(&error);
        assert_eq!((refusal.status, refusal.name), (500, "lock-misconfigured"));
    }

    #[test]
    fn an_error_after_work_keeps_its_status_and_never_denies_the_work() {
        let mut changed = 0;
        for (error, status) in every_error() {
            let before = Refusal::of(&error).name;
            let is_of_backend = std::error::Error::source(&error).is_some()
                && !matches!(error, LockError::CommitUnknown { .. });
            let error = error.after_work();
            let refusal = Refusal::of(&error);
            assert_eq!(refusal.status, status);
            if is_of_backend {
                assert_eq!(refusal.name, "lock-not-released", "{error}");
                assert!(error.may_have_run() && !error.is_safe_to_retry());
                assert!(refusal.detail.contains("ran") && !refusal.invites_a_retry());
                changed += 1;
            } else {
                assert_eq!(refusal.name, before, "{error}");
            }
        }
        assert_eq!(changed, 5);
    }

    #[tokio::test]
    async fn an_invalid_extension_does_not_deny_the_work() {
        let locks = crate::manager::LockManager::memory();
        let guard = locks.lock("boleto:42").acquire().await.unwrap();
        let refusal = Refusal::of(&guard.extend(Duration::ZERO).await.unwrap_err());
        assert_eq!((refusal.status, refusal.name), (500, "lock-misconfigured"));
        assert!(refusal.detail.contains("after it had started"));
        assert!(!refusal.precedes_a_start());
    }

    #[test]
    fn a_problem_names_the_key_on_request_and_redacts_it() {
        let lock = |redact: Redact| {
            let key = LockKey::from_text("boleto:\"42\\", 512).unwrap();
            let error = LockError::ShuttingDown {
                key: key.redact(redact, "boleto:<id>"),
                mode: Mode::Queue,
                inner: false,
            };
            let problem = Refusal::of(&error).problem(Some(&error));
            serde_json::from_str::<serde_json::Value>(&problem).unwrap()["lock"].take()
        };
        assert!(lock(Redact::NOTHING).is_null());
        assert!(lock(Redact::HASH).is_null());
        assert_eq!(lock(Redact::NOTHING.in_problems()), "boleto:\"42\\");
        assert_eq!(lock(Redact::VALUES.in_problems()), "boleto:<id>");
    }

    #[test]
    fn retry_after_is_whole_seconds_rounded_up() {
        let after = |remaining| retry_after(&busy(remaining));
        assert_eq!(after(None), None);
        assert_eq!(after(Some(Duration::ZERO)), Some(1));
        assert_eq!(after(Some(Duration::from_millis(1))), Some(1));
        assert_eq!(after(Some(Duration::from_secs(30))), Some(30));
        assert_eq!(after(Some(Duration::from_millis(29_001))), Some(30));
    }
}
