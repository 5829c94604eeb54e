//! The functions that change an order. They share its key, and with it the mark of a payment whose
//! outcome is unknown.

// Begin orders.md
use lockruntime::{Resolution, Resolved, ResultLookup, distributed_lock, key, start_effect};

use super::shop::{Error, Shop};
use crate::bank::{Charge, Receipt};

#[distributed_lock(key = "order:<id>", once = "forever", on_interrupted = "refuse", fingerprint = user, ignore(shop), guard = lock, wait = "8s")]
pub async fn pay(shop: &Shop, user: u64, id: u64) -> Result<Receipt, Error> {
    let cents = shop.start_payment(user, id, lock.fencing_token()).await?;
    let effect = start_effect();
    match shop.bank.charge(id, cents).await? {
        Charge::Paid(receipt) => shop.set_paid(id).await.map(|()| receipt),
        Charge::Declined | Charge::NotSent => {
            effect.did_not_happen();
            Err("the card was declined, or the bank is unreachable".into())
        }
    }
}

#[distributed_lock(key = "order:<id>", on_mark = "refuse", guard = lock, wait = "8s")]
pub async fn cancel(shop: &Shop, user: u64, id: u64) -> Result<(), Error> {
    let payment = shop.locks.result::<Receipt>(key!("order:<id>")).await?;
    // A paid order's row may not say so after a `resolve`.
    if let ResultLookup::Found(_) = payment {
        return Err("the order is paid".into());
    }
    shop.free_seat(user, id, lock.fencing_token()).await
}

#[distributed_lock(key = "order:<id>", on_mark = "refuse", mode = "skip")]
pub async fn expire(shop: &Shop, user: u64, id: u64) -> Result<(), Error> {
    cancel(shop, user, id).await
}
// End orders.md

/// One run of the job that frees expired holds. An order that it skips stays for the next run.
pub async fn expire_holds(shop: &Shop) -> Result<(), Error> {
    for (user, id) in shop.list_expired().await? {
        if let Err(error) = expire(shop, user, id).await {
            tracing::warn!(id, ?error, "the hold wasn't freed");
        }
    }
    Ok(())
}

// Begin orders.md
/// Handles the bank's webhook. Answer an `Err` with a 503, so that the bank sends it again.
///
/// This doesn't wait for the order's lock, because the bank may only answer the charge once its
/// webhook has returned.
pub async fn confirm(shop: &Shop, id: u64) -> Result<(), Error> {
    // Anybody can call a webhook, and it may be about an earlier attempt, so ask the bank.
    let receipt = shop
        .bank
        .find_charge(id)
        .await?
        .ok_or("no charge was found")?;
    // The row comes first, because no list shows this order once its mark is gone.
    shop.set_paid(id).await?;
    let done = async || Ok::<_, Error>(Resolution::Done(receipt));
    let resolved = shop.locks.resolve(key!("order:<id>"), done).await??;
    if matches!(resolved, Resolved::Done | Resolved::NotMarked) {
        return Ok(());
    }
    Err("the order is locked, and its payment may still leave a mark".into())
}
// End orders.md
