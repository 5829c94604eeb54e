//! One payment that breaks at every step, and is then repeated.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lockruntime::{LockError, LockManager};
use tests::{RedisServer, timing};
use tests_postgres::{Break, Pool, Steps};

use crate::bank::{Bank, DAY, url};

/// How a request for a payment has ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    Paid(i64),
    /// The call has returned the function's own error.
    Failed,
    /// The call has returned an error of the library.
    Refused(LockError),
    /// The caller couldn't begin its own transaction.
    NotBegun,
    /// The caller's own `COMMIT` has no reply.
    InDoubt,
}

/// Requests the payment of a key. With a fault that holds a step, it drops its call at that step, and returns `None`.
pub(crate) type Payment =
    for<'a> fn(&'a Service, &'a str, Option<Break>) -> BoxFuture<'a, Option<Outcome>>;

/// A service whose requests all pass the proxies.
pub(crate) struct Service {
    pub(crate) bank: Bank,
    pub(crate) steps: Steps,
    pub(crate) locks: LockManager,
    pub(crate) db: Pool,
    role: String,
    payment: Payment,
}

impl Service {
    pub(crate) async fn start(
        bank: Bank,
        steps: Steps,
        locks: LockManager,
        payment: Payment,
    ) -> Self {
        let (role, port) = (bank.role(&[]).await, steps.before(bank.port).await);
        let db = bank.pool(&url(&role, port, bank.database), 1);
        Self {
            bank,
            steps,
            locks,
            db,
            role,
            payment,
        }
    }

    /// Drops `work` as soon as this fault holds a step.
    pub(crate) async fn unless_held<T>(
        &self,
        fault: Option<Break>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            output = work => Some(output),
            () = self.steps.struck(), if matches!(fault, Some(Break::RequestHeld | Break::ReplyHeld)) => None,
        }
    }

    async fn pay(&self, key: &str) -> Outcome {
        (self.payment)(self, key, None).await.unwrap()
    }

    /// Opens the connections, so that the steps are those of a payment.
    async fn warm_up(&self, key: &str) {
        let outcome = self.pay(&format!("{key}:warm")).await;
        assert!(matches!(outcome, Outcome::Paid(_)), "{outcome:?}");
        self.assert_nothing_is_left().await;
    }

    async fn assert_nothing_is_left(&self) {
        let all = format!("FROM pg_stat_activity WHERE usename = '{}'", self.role);
        (self.bank)
            .until(&format!(
                "(SELECT count(*) <= 1 AND count(*) FILTER (WHERE state <> 'idle') = 0 {all})"
            ))
            .await;
    }

    /// Returns how many steps it has broken.
    pub(crate) async fn break_each_step(&self, fault: Break) -> usize {
        for step in 1.. {
            // without a colon, which the attribute would escape
            let key = format!("{}-{step}", self.bank.key);
            let rows = format!("ledger WHERE payment = '{key}'");
            self.warm_up(&key).await;
            self.steps.plan(Some((step, fault)));
            let first = (self.payment)(self, &key, Some(fault)).await;
            // a caller that has dropped its call may have let the step go on already
            let has_struck = self.steps.go_on() || first.is_none();
            let booked = self.bank.count(&rows).await;
            let receipt = self.pay_until_it_works(&key).await;
            let case = format!("{fault:?} at step {step}: {first:?}");
            assert_eq!(self.bank.count(&rows).await, 1, "{case}");
            assert_eq!(
                self.bank
                    .count(&format!("{rows} AND receipt = {receipt}"))
                    .await,
                1,
                "{case}"
            );
            match &first {
                None | Some(Outcome::InDoubt) => {}
                Some(Outcome::Failed | Outcome::NotBegun) => assert_eq!(booked, 0, "{case}"),
                Some(Outcome::Paid(first)) => assert_eq!((*first, booked), (receipt, 1), "{case}"),
                // the server is up, so the call can always find out
                Some(Outcome::Refused(error)) => assert!(
                    booked == 0
                        && error.is_safe_to_retry()
                        && !matches!(error, LockError::CommitUnknown { .. }),
                    "{case}"
                ),
            }
            self.assert_nothing_is_left().await;
            if !has_struck {
                return step - 1;
            }
        }
        unreachable!("a payment has an end")
    }

    /// A pool that doesn't check its connections may still have the broken one.
    async fn pay_until_it_works(&self, key: &str) -> i64 {
        match self.pay(key).await {
            Outcome::Paid(receipt) => return receipt,
            Outcome::Refused(error) => assert!(error.is_safe_to_retry(), "{error}"),
            Outcome::NotBegun => {}
            outcome @ (Outcome::Failed | Outcome::InDoubt) => panic!("{outcome:?}"),
        }
        let outcome = self.pay(key).await;
        let Outcome::Paid(receipt) = outcome else {
            panic!("{outcome:?}")
        };
        receipt
    }
}

async fn pay(service: &Service, key: &str) -> Outcome {
    let once = service
        .locks
        .lock(lockruntime::raw(key))
        .lease(timing::lease())
        .once(DAY);
    let call = once.transaction(&service.db, async |tx| {
        let receipt = tx.book(key).await?;
        tx.in_savepoint("SELECT").await.map(|()| receipt)
    });
    match call.await {
        Ok(Ok(done)) => Outcome::Paid(done.value),
        Ok(Err(_)) => Outcome::Failed,
        Err(error) => Outcome::Refused(error),
    }
}

async fn assert_pays_once(bank: Bank, fault: Break) {
    let (steps, redis) = (Steps::default(), RedisServer::start());
    let port = steps.before(redis.port()).await;
    let locks = bank.manager(&format!("redis://127.0.0.1:{port}"));
    let payment: Payment =
        |service, key, fault| service.unless_held(fault, pay(service, key)).boxed();
    let service = Service::start(bank, steps, locks, payment).await;
    let steps = service.break_each_step(fault).await;
    assert!(steps >= 7, "only {steps} steps");
}

on_each_driver! {
    async fn a_payment_is_there_once_whichever_request_is_lost(bank: Bank) {
        assert_pays_once(bank, Break::RequestLost).await;
    }

    async fn a_payment_is_there_once_whichever_reply_is_lost(bank: Bank) {
        assert_pays_once(bank, Break::ReplyLost).await;
    }

    async fn a_payment_is_there_once_if_its_call_is_dropped_before_any_request_arrives(bank: Bank) {
        assert_pays_once(bank, Break::RequestHeld).await;
    }

    async fn a_payment_is_there_once_if_its_call_is_dropped_before_any_reply_arrives(bank: Bank) {
        assert_pays_once(bank, Break::ReplyHeld).await;
    }
}
