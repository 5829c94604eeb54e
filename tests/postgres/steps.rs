//! One payment that breaks at every step, and is then repeated.

use lockruntime::{LockError, LockManager};
use tests::{RedisServer, timing};
use tests_postgres::{Break, Pool, Steps};

use crate::bank::{Bank, DAY, url};

/// A service whose requests to Redis and PostgreSQL all pass the proxies.
struct Service {
    bank: Bank,
    steps: Steps,
    role: String,
    locks: LockManager,
    db: Pool,
    _redis: RedisServer,
}

impl Service {
    async fn start(bank: Bank) -> Self {
        let (steps, redis, role) = (Steps::default(), RedisServer::start(), bank.role(&[]).await);
        let locks = bank.manager(&format!(
            "redis://127.0.0.1:{}",
            steps.before(redis.port()).await
        ));
        let db = bank
            .kind
            .pool(&url(&role, steps.before(bank.port).await, bank.database), 1);
        Self {
            bank,
            steps,
            role,
            locks,
            db,
            _redis: redis,
        }
    }

    async fn pay(&self, key: &str) -> Result<i64, LockError> {
        let once = self.locks.lock(key).lease(timing::lease()).once(DAY);
        let call = once.transaction_in(&self.db, async |tx| {
            let receipt = tx.book(key).await?;
            tx.in_savepoint("SELECT").await.map(|()| receipt)
        });
        // the function's own error says that nothing is booked, like a rollback
        Ok(call.await?.map_or(0, |done| done.value))
    }

    /// Opens the connections, so that the steps are those of a payment.
    async fn warm_up(&self, key: &str) {
        assert_ne!(self.pay(&format!("{key}:warm")).await.unwrap(), 0);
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
    async fn break_each_step(&self, fault: Break) -> usize {
        for step in 1.. {
            let key = format!("{}:{step}", self.bank.key);
            let rows = format!("ledger WHERE payment = '{key}'");
            self.warm_up(&key).await;
            self.steps.plan(Some((step, fault)));
            let first = tokio::select! {
                reply = self.pay(&key) => Some(reply),
                () = self.steps.struck(), if matches!(fault, Break::RequestHeld | Break::ReplyHeld) => None,
            };
            let has_struck = self.steps.go_on();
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
                None => {}
                Some(Ok(0)) => assert_eq!(booked, 0, "{case}"),
                Some(Ok(first)) => assert_eq!((*first, booked), (receipt, 1), "{case}"),
                // the server is up, so the call can always find out
                Some(Err(error)) => assert!(
                    booked == 0
                        && error.is_retryable()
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
            Ok(receipt) => receipt,
            Err(error) => {
                assert!(error.is_retryable(), "{error}");
                self.pay(key).await.unwrap()
            }
        }
    }
}

async fn assert_pays_once(bank: Bank, fault: Break) {
    let steps = Service::start(bank).await.break_each_step(fault).await;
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
