//! The worked example with rounds, and its erasure.

use lockruntime::{
    FingerprintMatch, LockError, LockManager, RequestFingerprint, ResultLookup, distributed_lock,
    key,
};
use serde::Deserialize;
use serde_json::Value;

use super::bank::{Bank, Charge, PayError, User};
use super::code::{Currency, Money, OldMoney, OldReceipt, Receipt};

// Begin refund_rounds.md
#[derive(Clone, Copy)]
pub(super) struct Payment {
    pub(super) invoice: u64,
    pub(super) round: u32,
}

impl std::fmt::Display for Payment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.round {
            // The first round keeps its key, or invoices that are already paid would pay again.
            0 => write!(f, "{}", self.invoice),
            round => write!(f, "{}/{round}", self.invoice),
        }
    }
}

pub(super) async fn pay_round(
    locks: &LockManager,
    bank: &Bank,
    user: &User,
    id: Payment,
    amount: Money,
    coupon: Option<&str>,
) -> Result<Receipt, PayError> {
    // Otherwise a client could pay twice by inventing a round.
    if let Some(round) = id.round.checked_sub(1) {
        let earlier = Payment { round, ..id };
        let refund = locks.result::<u64>(key!("refund:<earlier>")).await?;
        if !matches!(refund, ResultLookup::Found(_)) {
            return Err(PayError::NotRefunded);
        }
    }
    pay(locks, bank, user, id, amount, coupon).await
}

/// Check first that the caller may refund this invoice.
pub(super) async fn refund(locks: &LockManager, bank: &Bank, id: Payment) -> Result<u64, PayError> {
    // Every form of the receipt has its number.
    #[derive(Deserialize)]
    struct Paid {
        number: u64,
    }

    let ResultLookup::Found(paid) = locks.result::<Paid>(key!("invoice:<id>")).await? else {
        return Err(PayError::NoReceipt);
    };
    refund_once(bank, id, paid.value.ok_or(PayError::NoReceipt)?.number).await
}

#[distributed_lock(
    key = "refund:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = number,
    ignore(bank),
    wait = "8s"
)]
async fn refund_once(bank: &Bank, id: Payment, number: u64) -> Result<u64, PayError> {
    lockruntime::start_effect();
    bank.refund(number).await
}
// End refund_rounds.md

// Begin refund_rounds.md
/// Returns `false` if the invoice may still get a receipt, so that you must try again later.
pub(super) async fn erase_email(locks: &LockManager, invoice: u64) -> Result<bool, PayError> {
    let erase = |receipt: &mut Value| {
        if let Some(email) = receipt.get_mut("email") {
            *email = Value::Null;
        }
    };
    let mut id = Payment { invoice, round: 0 };
    loop {
        let updated = locks.update_result(key!("invoice:<id>"), erase).await?;
        let ResultLookup::Found(found) = updated else {
            // Each round needs the one before it, so none follows a missing one.
            return Ok(matches!(updated, ResultLookup::Missing));
        };
        // A receipt of another shape may have the address elsewhere.
        if found.value.is_some_and(|new| new.get("email").is_none()) {
            return Err(PayError::UnknownReceipt);
        }
        id.round += 1;
    }
}
// End refund_rounds.md

/// The page's `pay`, with the one edit that it asks for.
async fn pay(
    locks: &LockManager,
    bank: &Bank,
    user: &User,
    id: Payment,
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

/// The page's `charge`, with the one edit that it asks for. Only this process has both versions, so
/// only here does it need `result_name`.
#[distributed_lock(
    key = "invoice:<id>",
    once = "forever",
    on_interrupted = "refuse",
    fingerprint = (user.id, amount.cents, amount.currency),
    fingerprint_extra(coupon),
    ignore(bank),
    wait = "8s",
    result_name = "charge"
)]
async fn charge(
    bank: &Bank,
    user: &User,
    id: Payment,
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
