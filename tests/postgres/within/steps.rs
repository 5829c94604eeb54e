//! One payment that breaks at every step from its caller's `BEGIN` to its `COMMIT`, and is then repeated.

use futures_util::FutureExt;
use lockruntime::LockError;
use lockruntime::transaction::Driver;
use tests_postgres::{Any, Break, Steps};

use super::{commit, pay, request, roll_back};
use crate::bank::{Bank, Failure};
use crate::steps::{Outcome, Payment, Service};

/// What a caller does with its transaction after it has dropped the call.
#[derive(Clone, Copy)]
enum AfterDrop {
    Drop,
    RollBack,
    Commit,
}

/// A step that is held before or after the call drops the whole request.
async fn caller(
    service: &Service,
    key: &str,
    fault: Option<Break>,
    after_drop: AfterDrop,
) -> Option<Outcome> {
    let Ok(mut connection) = service
        .unless_held(fault, Any::acquire(&service.db))
        .await?
    else {
        return Some(Outcome::NotBegun);
    };
    let Ok(mut tx) = service
        .unless_held(fault, Any::begin(&mut connection))
        .await?
    else {
        return Some(Outcome::NotBegun);
    };
    let call = pay(&service.locks, &mut tx, key, "SELECT");
    let Some(paid) = service.unless_held(fault, call).await else {
        service.steps.go_on();
        match after_drop {
            AfterDrop::Drop => {}
            AfterDrop::RollBack => {
                roll_back(tx).await;
                let row = format!("lockruntime.commits WHERE key = 'lib_lock:app:prod:{key}'");
                assert_eq!(service.bank.count(&row).await, 0, "{key}");
                assert_eq!(booked(&service.bank, key).await, 0, "{key}");
            }
            AfterDrop::Commit => {
                commit(tx).await;
                repair_if_blocked(service, key).await;
            }
        }
        return None;
    };
    let failure = match paid {
        Ok(receipt) => {
            let committed = service.unless_held(fault, Any::commit(tx)).await?;
            return Some(committed.map_or(Outcome::InDoubt, |()| Outcome::Paid(receipt)));
        }
        Err(Failure::Lock(error)) => Outcome::Refused(error),
        Err(Failure::Sql(_) | Failure::Declined) => Outcome::Failed,
    };
    // this fails if the connection has ended
    drop(Any::roll_back(tx).await);
    Some(failure)
}

async fn booked(bank: &Bank, key: &str) -> i64 {
    bank.count(&format!("ledger WHERE payment = '{key}'")).await
}

/// Repeats the payment. If a claim blocks it, this does what an operator does: it undoes the half-done write, and forgets the key.
/// A write that has committed without a claim or a result leads to a second row instead.
async fn repair_if_blocked(Service { bank, locks, .. }: &Service, key: &str) {
    let before = booked(bank, key).await;
    let Err(error) = request(locks, &bank.db, key).await else {
        return;
    };
    assert!(
        matches!(error, Failure::Lock(LockError::NoResult { .. })),
        "{key}: {error:?}"
    );
    assert_eq!(booked(bank, key).await, before, "{key}");
    bank.sql(&format!("DELETE FROM ledger WHERE payment = '{key}'"))
        .await;
    assert_eq!(
        locks
            .forget_result_in(&bank.db, lockruntime::raw(key))
            .await
            .unwrap(),
        lockruntime::Forgotten::Deleted
    );
}

const DROPS: Payment = |service, key, fault| caller(service, key, fault, AfterDrop::Drop).boxed();
const ROLLS_BACK: Payment =
    |service, key, fault| caller(service, key, fault, AfterDrop::RollBack).boxed();
const COMMITS: Payment =
    |service, key, fault| caller(service, key, fault, AfterDrop::Commit).boxed();

async fn assert_pays_once(bank: Bank, fault: Break, payment: Payment) {
    let locks = bank.without_storage();
    let service = Service::start(bank, Steps::default(), locks, payment).await;
    let steps = service.break_each_step(fault).await;
    // BEGIN, the claim, the function's two statements, the result, COMMIT
    assert!(steps >= 6, "only {steps} steps");
}

on_each_driver! {
    async fn a_payment_is_there_once_whichever_request_is_lost(bank: Bank) {
        assert_pays_once(bank, Break::RequestLost, ROLLS_BACK).await;
    }

    async fn a_payment_is_there_once_whichever_reply_is_lost(bank: Bank) {
        assert_pays_once(bank, Break::ReplyLost, ROLLS_BACK).await;
    }

    async fn a_payment_is_there_once_if_its_transaction_is_dropped_before_any_request_arrives(bank: Bank) {
        assert_pays_once(bank, Break::RequestHeld, DROPS).await;
    }

    async fn a_payment_is_there_once_if_its_transaction_is_dropped_before_any_reply_arrives(bank: Bank) {
        assert_pays_once(bank, Break::ReplyHeld, DROPS).await;
    }

    async fn a_rollback_leaves_nothing_of_a_call_that_is_dropped_before_any_request_arrives(bank: Bank) {
        assert_pays_once(bank, Break::RequestHeld, ROLLS_BACK).await;
    }

    async fn a_rollback_leaves_nothing_of_a_call_that_is_dropped_before_any_reply_arrives(bank: Bank) {
        assert_pays_once(bank, Break::ReplyHeld, ROLLS_BACK).await;
    }

    async fn no_write_commits_without_a_claim_wherever_the_call_is_dropped(bank: Bank) {
        assert_pays_once(bank, Break::ReplyHeld, COMMITS).await;
    }
}
