//! Which function gets a stored result, and that the value comes back as it was.

use std::fmt::Display;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use tests::lookups::Lookups;

struct Payment;
struct Refund;

impl Payment {
    #[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run")]
    async fn execute(&self, id: u64) -> Result<String, LockError> {
        Ok(format!("paid {id}"))
    }
}

impl Refund {
    #[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run")]
    async fn execute(&self, id: u64) -> Result<String, LockError> {
        Ok(format!("refunded {id}"))
    }

    #[distributed_lock(
        key = "order:<id>",
        once = "24h",
        on_interrupted = "run",
        result_name = "Payment::execute"
    )]
    async fn renamed(&self, id: u64) -> Result<String, LockError> {
        Ok(format!("renamed {id}"))
    }
}

trait Command {
    const NAME: &str;

    #[distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run")]
    async fn run(&self, id: u64) -> Result<String, LockError> {
        Ok(format!("{} {id}", Self::NAME))
    }
}

impl Command for Payment {
    const NAME: &str = "paid";
}

impl Command for Refund {
    const NAME: &str = "refunded";
}

macro_rules! settles {
    ($($module:ident),*) => {$(
        mod $module {
            #[lockruntime::distributed_lock(key = "order:<id>", once = "24h", on_interrupted = "run")]
            pub(super) async fn settle(id: u64) -> Result<String, lockruntime::LockError> {
                Ok(stringify!($module).to_owned())
            }
        }
    )*};
}
settles!(cards, slips);

#[track_caller]
fn assert_no_result(outcome: Result<String, LockError>, part: &str) {
    let error = outcome.unwrap_err();
    assert!(
        matches!(error, LockError::NoResult { .. }) && error.to_string().contains(part),
        "{error}"
    );
}

#[tokio::test]
async fn a_function_never_gets_the_value_of_its_namesake() {
    let calls = async {
        assert_eq!(Payment.execute(1).await.unwrap(), "paid 1");
        assert_no_result(Refund.execute(1).await, "of another type");
        assert_eq!(Payment.execute(1).await.unwrap(), "paid 1");

        assert_eq!(Payment.run(2).await.unwrap(), "paid 2");
        assert_no_result(Refund.run(2).await, "of another type");

        assert_eq!(cards::settle(3).await.unwrap(), "cards");
        assert_no_result(slips::settle(3).await, "another function named `settle`");
        assert_eq!(cards::settle(3).await.unwrap(), "cards");
    };
    LockManager::memory().scope(calls).await;
}

#[tokio::test]
async fn result_name_keeps_results_over_a_rename_in_both_directions() {
    let calls = async {
        assert_eq!(Payment.execute(1).await.unwrap(), "paid 1");
        assert_eq!(Refund.renamed(1).await.unwrap(), "paid 1");
        assert_eq!(Refund.renamed(2).await.unwrap(), "renamed 2");
        assert_eq!(Payment.execute(2).await.unwrap(), "renamed 2");
    };
    LockManager::memory().scope(calls).await;
}

#[tokio::test]
async fn a_generic_function_is_one_function() {
    #[distributed_lock(
        key = "order:<id>",
        once = "24h",
        on_interrupted = "run",
        fingerprint = false
    )]
    async fn pay(id: impl Display, by: &str) -> Result<String, LockError> {
        Ok(by.to_owned())
    }
    let calls = async {
        assert_eq!(pay(7, "first").await.unwrap(), "first");
        assert_eq!(pay("7", "second").await.unwrap(), "first");
    };
    LockManager::memory().scope(calls).await;
}

#[tokio::test]
async fn a_later_call_gets_the_same_value_or_none() {
    #[distributed_lock(key = "job", once = "24h", on_interrupted = "run", mode = "skip")]
    async fn job() -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }
    #[distributed_lock(key = "list", once = "24h", on_interrupted = "run")]
    async fn list() -> Result<Vec<Option<f64>>, LockError> {
        Ok(vec![Some(f64::INFINITY)])
    }
    let calls = async {
        assert_eq!([job().await.unwrap(), job().await.unwrap()], [Some(()); 2]);
        assert_eq!(list().await.unwrap(), [Some(f64::INFINITY)]);
        assert_no_result(list().await.map(|list| format!("{list:?}")), "JSON");
    };
    LockManager::memory().scope(calls).await;
}

#[tokio::test]
async fn a_call_without_its_lock_neither_reads_nor_stores() {
    #[distributed_lock(key = "order", once = "24h", on_interrupted = "refuse", when = locked, allow(effect_in_helper, expiring_mark), fingerprint = false)]
    async fn pay(locked: bool, value: u8) -> Result<u8, LockError> {
        Ok(value)
    }
    let calls = async {
        [
            pay(false, 1).await,
            pay(true, 2).await,
            pay(false, 3).await,
            pay(true, 4).await,
        ]
    };
    assert_eq!(
        LockManager::memory().scope(calls).await.map(Result::unwrap),
        [1, 2, 3, 2]
    );
}

#[tokio::test]
async fn the_type_of_a_value_may_be_generic_or_hidden() {
    #[distributed_lock(key = "value", once = "24h", on_interrupted = "run", ignore(value))]
    async fn value<T: lockruntime::Storable + Send>(value: T) -> Result<T, LockError> {
        Ok(value)
    }
    #[distributed_lock(key = "output", once = "24h", on_interrupted = "run", ignore(output))]
    async fn output<R: lockruntime::OnceOutput + lockruntime::FromLockError>(output: R) -> R {
        output
    }
    #[distributed_lock(
        key = "hidden",
        once = "24h",
        on_interrupted = "run",
        fingerprint = false
    )]
    async fn hidden(value: u8) -> Result<impl Display, LockError> {
        Ok(value)
    }
    // its future is `Send`, although its error isn't
    #[distributed_lock(
        key = "local",
        once = "24h",
        on_interrupted = "run",
        release = "background",
        fingerprint = false
    )]
    async fn local(value: u8) -> Result<u8, Box<dyn std::error::Error>> {
        Ok(value)
    }
    let calls = async {
        for number in [1, 2] {
            assert_eq!(value(number).await.unwrap(), 1);
            assert_eq!(output(Ok::<_, LockError>(number)).await.unwrap(), 1);
            assert_eq!(hidden(number).await.unwrap().to_string(), "1");
            assert_eq!(local(number).await.unwrap(), 1);
        }
    };
    tokio::spawn(LockManager::memory().scope(calls))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_result_lasts_up_to_ten_years() {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    #[distributed_lock(key = "literal", once = "3653d", on_interrupted = "run")]
    async fn literal() -> Result<(), LockError> {
        Ok(())
    }

    #[distributed_lock(key = "days:<days>", once = DAY * days, on_interrupted = "run")]
    async fn computed(days: u32) -> Result<(), LockError> {
        Ok(())
    }

    let locks = LockManager::memory();
    locks.scope(literal()).await.unwrap();
    locks.scope(computed(2_555)).await.unwrap();
    for (key, days) in [("literal", 3_653), ("days:2555", 2_555)] {
        let left = locks.result_ttl(key).await.unwrap().unwrap();
        assert!(left > DAY * (days - 1) && left <= DAY * days, "{left:?}");
    }
    let error = locks.scope(computed(3_654)).await.unwrap_err();
    assert!(matches!(error, LockError::InvalidLease { .. }), "{error}");
}
