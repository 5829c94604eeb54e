//! The worked example and its repair.

use super::bank::{Bank, Charge, PayError, User};

// Begin lasting_results.md
use lockruntime::{LockError, distributed_lock};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Currency {
    Usd,
    Eur,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Money {
    pub(super) cents: u64,
    pub(super) currency: Currency,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) number: u64,
    pub(super) amount: Money,
    pub(super) email: Option<String>,
    // Added later, so earlier receipts lack it.
    #[serde(default)]
    pub(super) coupon: Option<String>,
}

#[distributed_lock(
    key = "invoice:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = (user.id, amount.cents, amount.currency),
    fingerprint_extra(coupon), // Added later.
    ignore(bank),
    wait = "8s"
)]
pub(super) async fn charge(
    bank: &Bank,
    user: &User,
    id: u64,
    amount: Money,
    coupon: Option<&str>,
) -> Result<Receipt, PayError> {
    let effect = lockruntime::start_effect();
    let Charge::Paid(number) = bank.charge(&id.to_string(), amount, coupon).await? else {
        effect.did_not_happen();
        return Err(PayError::Declined);
    };
    Ok(Receipt {
        number,
        amount,
        email: Some(user.email.clone()),
        coupon: coupon.map(str::to_owned),
    })
}
// End lasting_results.md

// Begin repair.md
use lockruntime::{FingerprintMatch, LockManager, RequestFingerprint, ResultLookup, key};
use serde_json::Value;

#[derive(Serialize)]
pub(super) struct OldMoney {
    pub(super) cents: u64,
}

#[derive(Deserialize)]
pub(super) struct OldReceipt {
    pub(super) number: u64,
    pub(super) email: Option<String>,
}

pub(super) async fn pay(
    locks: &LockManager,
    bank: &Bank,
    user: &User,
    id: u64,
    amount: Money,
    coupon: Option<&str>,
) -> Result<Receipt, PayError> {
    let refusal = match charge(bank, user, id, amount, coupon).await {
        Err(PayError::Lock(
            error @ (LockError::OtherRequest { .. } | LockError::NoResult { .. }),
        )) => error,
        outcome => return outcome,
    };
    let ResultLookup::Found(found) = locks.result::<Value>(key!("invoice:<id>")).await? else {
        return Err(refusal.into());
    };

    let today = RequestFingerprint::of(&(user.id, amount.cents, amount.currency));
    let mut forms = vec![today.extra("coupon", coupon)];
    // The old form has no currency or coupon, so it would take euros for dollars.
    if amount.currency == Currency::Usd && coupon.is_none() {
        let cents = amount.cents;
        forms.push(RequestFingerprint::of(&(user.id, OldMoney { cents })));
    }
    let is_same = |form| matches!(found.compare_fingerprint(form), Ok(FingerprintMatch::Same));
    let is_retry = found.function.as_deref() == Some("charge") && forms.iter().any(is_same);

    match found.value.map(OldReceipt::deserialize) {
        Some(Ok(old)) if is_retry => Ok(Receipt {
            number: old.number,
            amount,
            email: old.email,
            coupon: coupon.map(str::to_owned),
        }),
        _ => Err(refusal.into()),
    }
}
// End repair.md
