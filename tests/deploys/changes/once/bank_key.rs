//! The bank's idempotency key replaces `"refuse"`.

use std::cell::Cell;

use lockruntime::{OnInterrupted, Resolution};

use super::{DAY, Ending, Middle, NEIGHBORS, New, Old, Site, Variant, Version};
use crate::bank::Receipt;

const RECEIPT: Receipt = Receipt {
    number: 1,
    cents: 990,
};

struct Service {
    site: Site,
    bank_has_key: Cell<bool>,
}

impl Service {
    /// The first charge times out.
    fn new() -> Self {
        Self {
            site: Site::new(Variant::Refuse, Ending::Timeout),
            bank_has_key: Cell::new(false),
        }
    }

    /// The middle version adds the key, and the new one removes `"refuse"`.
    async fn pay(&self, version: Version) -> bool {
        let on_interrupted = match version {
            Old | Middle => OnInterrupted::RefuseAfter(lockruntime::EffectStart::AtStartEffect),
            New => OnInterrupted::Run,
        };
        let once = self.site.locks.manager().lock("boleto:42").once(DAY);
        let call = once.on_interrupted(on_interrupted).run(async || {
            let sends_key = version != Old;
            if sends_key && self.bank_has_key.replace(true) {
                return Ok(RECEIPT);
            }
            super::charge(&self.site.bank, 42, 990).await
        });
        matches!(call.await, Ok(Ok(_)))
    }
}

#[tokio::test(start_paused = true)]
async fn deploying_the_key_then_resolving_then_removing_refuse_charges_once() {
    for case @ (first, retry) in NEIGHBORS {
        let service = Service::new();
        assert!(!service.pay(first).await);
        assert_eq!(service.pay(retry).await, retry == New, "{case:?}");
        if first == Old {
            _ = service
                .site
                .resolve("boleto:42", Resolution::Done(RECEIPT))
                .await;
        }
        assert!(service.pay(New).await, "{case:?}");
        assert_eq!(service.site.bank.charges.get(), 1, "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn adding_the_key_and_removing_refuse_in_one_deploy_charges_twice() {
    let service = Service::new();
    assert!(!service.pay(Old).await);
    assert!(service.pay(New).await);
    assert_eq!(service.site.bank.charges.get(), 2);
}
