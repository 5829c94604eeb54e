//! A new key for the payments guide's function, in virtual time.

mod arguments;
mod bank;
mod bank_key;
mod lock_order;
mod lookup;
mod refuse;

use lockruntime::testing::TestLocks;
use lockruntime::{LockError, Resolution, Resolved};
use tokio::time::{sleep, timeout};

use super::Version::{self, Middle, New, Old};
use super::{DAY, Ending, MINUTE, NEIGHBORS, SECOND, list_cases};
use crate::bank::{Charge, Receipt};
use crate::payments::PayError;
use bank::Bank;

/// The body of the guide's function.
async fn charge(bank: &Bank, id: u64, cents: u64) -> Result<Receipt, PayError> {
    let effect = lockruntime::start_effect();
    match bank.charge(id, cents).await? {
        Charge::Paid(receipt) => Ok(receipt),
        Charge::Declined => {
            effect.did_not_happen();
            Err(PayError::Declined)
        }
        Charge::NotSent => {
            effect.did_not_happen();
            Err(PayError::Unreachable)
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Variant {
    Refuse,
    Lookup,
}

const VARIANTS: [Variant; 2] = [Variant::Refuse, Variant::Lookup];

struct Site {
    variant: Variant,
    locks: TestLocks,
    bank: Bank,
}

impl Site {
    fn new(variant: Variant, ending: Ending) -> Self {
        let bank = Bank::default();
        bank.next.set(Some(ending));
        Self {
            variant,
            locks: TestLocks::new(),
            bank,
        }
    }

    /// Pays in a process of its own, which is killed if it hangs. Returns the receipt's number.
    async fn pay(&self, version: Version) -> Option<u64> {
        let bank = &self.bank;
        let prefix = if version == Old { "boleto" } else { "slip" };
        let process = self.locks.another_process();
        let mut call = Box::pin(process.manager().scope(async {
            match (self.variant, version) {
                (Variant::Refuse, Middle) => refuse::charge_once(bank, 42, 990).await,
                (Variant::Lookup, Middle) => lookup::charge_once(bank, 42, 990).await,
                (Variant::Refuse, _) => refuse::charge_with_one_key(prefix, bank, 42, 990).await,
                (Variant::Lookup, _) => lookup::charge_with_one_key(prefix, bank, 42, 990).await,
            }
        }));
        if let Ok(outcome) = timeout(MINUTE, &mut call).await {
            return outcome.ok().map(|receipt| receipt.number);
        }
        process.cut();
        drop(call);
        sleep(MINUTE).await;
        None
    }

    async fn resolve(&self, key: &str, answer: Resolution<Receipt>) -> Resolved {
        let answer = async || Ok::<_, LockError>(answer);
        self.locks
            .manager()
            .resolve(lockruntime::raw(key), answer)
            .await
            .unwrap()
            .unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_on_a_neighboring_version_never_charges_again() {
    for variant in VARIANTS {
        for case @ (first, ending, retry) in list_cases() {
            let site = Site::new(variant, ending);
            site.pay(first).await;
            let is_unknown = matches!(ending, Ending::Timeout | Ending::Crash);
            let expected = (variant == Variant::Lookup || !is_unknown).then_some(1);
            for version in [retry, first, retry] {
                let receipt = site.pay(version).await;
                assert_eq!(site.bank.charges.get(), 1, "{variant:?} {case:?}");
                assert_eq!(receipt, expected, "{variant:?} {case:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_duplicates_on_neighboring_versions_charge_once() {
    for variant in VARIANTS {
        for case @ (first, ending, second) in list_cases() {
            let site = Site::new(variant, ending);
            let (_, receipt) = tokio::join!(site.pay(first), async {
                sleep(SECOND / 2).await;
                site.pay(second).await
            });
            assert_eq!(site.bank.charges.get(), 1, "{variant:?} {case:?}");
            if matches!(ending, Ending::Success | Ending::Decline) {
                assert_eq!(receipt, Some(1), "{variant:?} {case:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_that_lags_for_days_keeps_the_mark() {
    for (first, retry) in NEIGHBORS {
        let site = Site::new(Variant::Lookup, Ending::Timeout);
        site.bank.lookup_lags.set(true);
        for version in [first, retry, retry, first, retry, first] {
            assert_eq!(site.pay(version).await, None);
            sleep(DAY).await;
        }
        site.bank.lookup_lags.set(false);
        assert_eq!(site.pay(retry).await, Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn skipping_the_ttl_charges_twice_in_either_direction() {
    for (first, retry) in [(Old, New), (New, Old)] {
        let site = Site::new(Variant::Refuse, Ending::Success);
        assert_eq!(site.pay(first).await, Some(1));
        sleep(DAY * 6).await;
        assert_eq!(site.pay(retry).await, Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_between_two_resolutions_leaves_no_mark_if_the_new_key_is_first() {
    for (variant, [first, second], expected) in [
        (Variant::Refuse, ["slip:42", "boleto:42"], Some(1)),
        (Variant::Lookup, ["slip:42", "boleto:42"], Some(1)),
        (Variant::Refuse, ["boleto:42", "slip:42"], None),
    ] {
        let site = Site::new(variant, Ending::Timeout);
        site.pay(Middle).await;
        site.bank.charges.set(0); // The bank has cancelled the charge.
        assert_eq!(
            site.resolve(first, Resolution::NotDone).await,
            Resolved::NotDone
        );
        assert_eq!(site.pay(Middle).await, None);
        assert_eq!(
            site.resolve(second, Resolution::NotDone).await,
            Resolved::NotDone
        );
        assert_eq!(site.pay(Middle).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_receipt_that_is_recorded_under_both_keys_reaches_every_version() {
    let site = Site::new(Variant::Refuse, Ending::Timeout);
    for key in ["slip:42", "boleto:42"] {
        assert_eq!(site.pay(Middle).await, None);
        let receipt = Resolution::Done(Receipt {
            number: 1,
            cents: 990,
        });
        assert_eq!(site.resolve(key, receipt).await, Resolved::Done);
    }
    for version in [Old, Middle, New] {
        assert_eq!(site.pay(version).await, Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_inner_lock_only_marks_the_old_key_with_refuse() {
    for (variant, expected) in [(Variant::Refuse, None), (Variant::Lookup, Some(1))] {
        let site = Site::new(variant, Ending::Success);
        let guard = site
            .locks
            .manager()
            .lock("slip:42")
            .acquire()
            .await
            .unwrap();
        assert_eq!(site.pay(Middle).await, None);
        guard.release().await.unwrap();
        assert_eq!(site.pay(Middle).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_is_only_forgotten_under_both_keys_with_the_new_one_first() {
    for ([first, second], charges) in [(["slip:42", "boleto:42"], 2), (["boleto:42", "slip:42"], 1)]
    {
        let site = Site::new(Variant::Refuse, Ending::Success);
        for key in [first, second] {
            assert_eq!(site.pay(Middle).await, Some(1));
            assert_eq!(
                site.locks.manager().forget_result(key).await.unwrap(),
                lockruntime::Forgotten::Deleted
            );
        }
        site.pay(Middle).await.unwrap();
        assert_eq!(site.bank.charges.get(), charges, "{first} first");
    }
}
