//! The recipes with and without `once` on one key, whose new name sorts before the old one.

use lockruntime::{LockError, distributed_lock, start_effect};
use tests::lookups::Lookups;
use tokio::time::sleep;

use super::{Bank, Ending, SECOND, Site, Variant, refuse};
use crate::bank::Receipt;
use crate::payments::PayError;

#[distributed_lock(
    key = "boleto:<id>",
    once = "7d",
    on_interrupted = "refuse",
    wait = "8s",
    ignore(bank),
    allow(expiring_mark)
)]
async fn charge_once(bank: &Bank, id: u64) -> Result<Receipt, PayError> {
    start_effect();
    refuse::charge_with_one_key("bill", bank, id, 990).await
}

#[distributed_lock(key = "bill:<id>", wait = "1m", allow(lower_first))]
#[distributed_lock(key = "boleto:<id>")]
async fn update_with_two_attributes(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = ["boleto:<id>", "bill:<id>"])]
async fn update_with_a_list(id: u64) -> Result<(), LockError> {
    Ok(())
}

/// Queues a payment and then an update behind an old instance. Returns the number of charges, and
/// whether the old key has a mark.
async fn pay_beside(update: impl Future<Output = Result<(), LockError>>) -> (u64, bool) {
    let site = Site::new(Variant::Refuse, Ending::Success);
    let locks = site.locks.manager();
    let old = locks.lock("boleto:42").acquire().await.unwrap();
    let release = async {
        sleep(SECOND * 2).await;
        drop(old);
    };
    let update = async {
        sleep(SECOND).await;
        locks.scope(update).await.unwrap();
    };
    let (paid, (), ()) = tokio::join!(locks.scope(charge_once(&site.bank, 42)), update, release);
    let is_marked = locks.mark_ttl("boleto:42").await.unwrap().is_some();
    assert_eq!(paid.is_err(), is_marked);
    (site.bank.charges.get(), is_marked)
}

#[tokio::test(start_paused = true)]
async fn two_attributes_let_a_payment_charge_where_a_list_deadlocks_with_it() {
    assert_eq!(pay_beside(update_with_two_attributes(42)).await, (1, false));
    assert_eq!(pay_beside(update_with_a_list(42)).await, (0, true));
}
