//! The payments guide's bank in virtual time, for one boleto.

use std::cell::Cell;

use tokio::time::sleep;

use crate::bank::{BankError, Charge, Receipt};
use crate::changes::{Ending, SECOND};

#[derive(Default)]
pub(super) struct Bank {
    /// How the next charge ends. The later ones succeed.
    pub(super) next: Cell<Option<Ending>>,
    pub(super) charges: Cell<u64>,
    pub(super) lookup_lags: Cell<bool>,
}

impl Bank {
    pub(super) async fn charge(&self, _id: u64, cents: u64) -> Result<Charge, BankError> {
        let ending = self.next.take().unwrap_or(Ending::Success);
        let number = self.charges.get() + u64::from(ending != Ending::Decline);
        self.charges.set(number);
        sleep(SECOND).await;
        match ending {
            Ending::Success => Ok(Charge::Paid(Receipt { number, cents })),
            Ending::Decline => Ok(Charge::Declined),
            Ending::Timeout => Err("the bank timed out".into()),
            Ending::Crash => std::future::pending().await,
        }
    }

    pub(super) async fn find_charge(&self, _id: u64) -> Result<Option<Receipt>, BankError> {
        let number = self.charges.get();
        let is_listed = number > 0 && !self.lookup_lags.get();
        Ok(is_listed.then_some(Receipt { number, cents: 990 }))
    }
}
