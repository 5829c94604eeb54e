//! `within` beside other functions of the same key.

use lockruntime::transaction::{AsDatabase, Driver};
use lockruntime::{LockError, LockManager, distributed_lock};
use tests::lookups::Lookups;
use tests::{logs, timing};
use tests_postgres::{Any, Fault, ROLE, Tx};

use super::{commit, lock_error, pay, request};
use crate::bank::{self, Bank, Failure};

everywhere! {
    async fn within_and_transaction_share_their_results(bank: Bank) {
        let (locks, other) = (bank.without_storage(), format!("{}-other", bank.key));
        let first = request(&locks, &bank.db, &bank.key).await.unwrap();
        assert_eq!(bank::pay(&bank.locks, &bank.db, &bank.key).await.unwrap(), first);
        let second = bank::pay(&bank.locks, &bank.db, &other).await.unwrap();
        assert_eq!(request(&locks, &bank.db, &other).await.unwrap(), second);
    }
}

on_each_driver! {
    async fn within_and_transaction_exclude_each_other(bank: Bank) {
        let (locks, db) = (bank.without_storage(), bank.pool_of(ROLE));
        let guard = bank.guard().await;
        let open = bank.open(&guard, ROLE).await;
        begin!(tx, &db);
        assert!(locks.lock(lockruntime::raw(&bank.key)).try_acquire_within(&mut tx).await.unwrap_err().is_busy());
        open.end().await.unwrap();
        locks.lock(lockruntime::raw(&bank.key)).acquire_within(&mut tx).await.unwrap();
        let (others, patient) = (bank.forgetful(), bank.db.database().evict(false));
        let call = others.lock(lockruntime::raw(&bank.key)).lease(timing::lease()).wait(timing::lease() / 2);
        let blocked = call.transaction(&patient, async |tx| tx.book(&bank.key).await).await;
        assert!(matches!(blocked, Err(LockError::WaitTimedOut { .. })), "{blocked:?}");
        commit(tx).await;
    }

    /// `within` writes the row in between: it replays, fails or only locks. The row must still name the attempt.
    async fn a_commit_of_transaction_whose_reply_is_lost_is_settled_after_a_call_with_within(bank: Bank) {
        let locks = bank.without_storage();
        for (fault, sql) in [(Fault::ReplyLost, ""), (Fault::ReplyLost, "decline"), (Fault::RequestLost, "")] {
            let key = format!("{}-{fault:?}-{sql}", bank.key);
            let (guard, (proxy, db)) = (bank.locks.lock(lockruntime::raw(&key)).acquire().await.unwrap(), bank.breaking(fault).await);
            proxy.hold(true);
            let (paid, ()) = tokio::join!(guard.transaction(&db, async |tx| tx.book(&key).await), async {
                proxy.struck().await;
                begin!(tx, &bank.db);
                assert_eq!(pay(&locks, &mut tx, &key, sql).await.is_ok(), sql.is_empty());
                locks.lock(lockruntime::raw(&key)).acquire_within(&mut tx).await.unwrap();
                commit(tx).await;
                proxy.hold(false);
            });
            match fault == Fault::ReplyLost {
                true => assert_eq!(bank.count(&format!("ledger WHERE receipt = {}", paid.unwrap().unwrap())).await, 1),
                false => assert!(paid.unwrap_err().is_rolled_back()),
            }
        }
    }
}

#[tokio::test]
async fn a_payment_whose_commit_has_no_reply_is_replayed_by_within() {
    let bank = Bank::new();
    let (proxy, db) = bank.breaking(Fault::ReplyLost).await;
    proxy.hold(true);
    let (first, second) = tokio::join!(bank::pay(&bank.locks, &db, &bank.key), async {
        proxy.struck().await;
        let second = request(&bank.without_storage(), &bank.db, &bank.key).await;
        proxy.hold(false);
        second
    });
    assert_eq!(
        bank.receipts().await.repeat(2),
        [first.unwrap(), second.unwrap()]
    );
}

#[tokio::test]
async fn an_old_holder_stays_fenced_after_a_call_with_within() {
    let bank = Bank::new();
    let (old, new) = (
        bank.guard().await,
        bank.successor(timing::long_lease()).await,
    );
    bank.pay(&new).await.unwrap();
    request(&bank.without_storage(), &bank.db, &bank.key)
        .await
        .unwrap();
    assert!(bank.pay(&old).await.unwrap_err().is_lost());
}

#[tokio::test]
async fn a_function_with_transaction_can_pass_its_transaction_to_one_with_within() {
    let bank = Bank::new();
    for commits in [false, true] {
        let outer = bank.locks.lock("order").transaction(&bank.db, async |tx| {
            let receipt = pay(&bank.locks, tx, &bank.key, "").await?;
            commits.then_some(receipt).ok_or(Failure::Declined)
        });
        assert_eq!(Vec::from_iter(outer.await.unwrap()), bank.receipts().await);
    }
}

#[tokio::test]
async fn a_template_that_is_used_with_a_plain_lock_too_is_warned_of_once() {
    #[distributed_lock(key = "both-ways:<number>", manager = locks)]
    async fn plain(locks: &LockManager, number: u8) -> Result<(), Failure> {
        Ok(())
    }
    #[distributed_lock(key = "both-ways:<id>", within = tx, manager = locks)]
    async fn inside(locks: &LockManager, tx: &mut Tx<'_>, id: u8) -> Result<(), Failure> {
        Ok(())
    }
    let bank = Bank::new();
    let warnings = || logs::warnings_about(&["both-ways:<"]).len();
    plain(&bank.locks, 1).await.unwrap();
    assert_eq!(warnings(), 0);
    begin!(tx, &bank.db);
    for _ in 0..2 {
        inside(&bank.locks, &mut tx, 1).await.unwrap();
        plain(&bank.locks, 1).await.unwrap();
        assert_eq!(warnings(), 1);
    }
    Any::commit(tx).await.unwrap();
    let error = lock_error(plain(&bank.without_storage(), 1).await);
    assert!(
        format!("{error:#}").contains("has no backend") && !error.is_safe_to_retry(),
        "{error}"
    );
}

#[tokio::test]
async fn an_effect_under_within_belongs_to_the_function_around_it() {
    #[distributed_lock(key = "effect:<key>", once = "24h", within = tx, manager = locks, allow(effect_of_caller))]
    async fn inner(locks: &LockManager, tx: &mut Tx<'_>, key: &str) -> Result<(), Failure> {
        lockruntime::start_effect();
        Err(Failure::Declined)
    }
    let bank = Bank::new();
    let outer = bank
        .locks
        .lock(lockruntime::raw(&bank.key))
        .once(bank::DAY)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || {
            begin!(tx, &bank.db);
            inner(&bank.locks, &mut tx, &bank.key).await
        });
    assert!(matches!(outer.await, Ok(Err(Failure::Declined))));
    assert!(bank.locks.mark_ttl(&bank.key).await.unwrap().is_some());
}
