//! The names of the first release, for all items that can stand beside today's. `UPGRADING.md` lists the others.
//!
//! Rustdoc hides them. cargo-semver-checks still guards them, because they are deprecated.
#![expect(deprecated, reason = "these items refer to each other")]

use std::time::Duration;

use crate::backend::{
    AcquireRequest, Handoff, Held, Notifier, Released, RenewalState, WithdrawRequest,
};
use crate::error::{BackendError, LossReason};
use crate::guard::{HeldLock, LockGuard};
use crate::manager::{LockManager, LockManagerBuilder};

/// Defines `Old = New;` as a deprecated alias.
macro_rules! renamed {
    ($($old:ident = $new:ty, $note:literal;)*) => {$(
        /// A name of the first release.
        #[deprecated(note = $note)]
        #[doc(hidden)]
        pub type $old = $new;
    )*};
}

pub(crate) mod root {
    renamed! {
        Hold = crate::guard::HeldLock, "use `HeldLock`";
    }
}

pub(crate) mod backend {
    use crate::backend::*;

    renamed! {
        Answer = Acquired, "use `Acquired`";
        Ask = AcquireRequest, "use `AcquireRequest`";
        Asked = AcquireReply, "use `AcquireReply`";
        Direct = CallerConnections, "use `CallerConnections`";
        HandOver = Handoff, "use `Handoff`";
        Pulse = RenewalState, "use `RenewalState`";
        Release = ReleaseRequest, "use `ReleaseRequest`";
        Renew = RenewRequest, "use `RenewRequest`";
        Renewals = Replies<Renewed>, "use `Replies<Renewed>`";
        Standing = LockState, "use `LockState`";
        State = CheckState, "use `CheckState`";
        Wakeups = Notifier, "use `Notifier`";
        Withdraw = WithdrawRequest, "use `WithdrawRequest`";
    }

    // Their re-export hides these two. Rustdoc leaves out the auto traits of a hidden struct, so cargo-semver-checks couldn't guard them.
    /// A [`ServerInfo`] with the field names of the first release.
    #[deprecated(note = "use `ServerInfo`")]
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Survey {
        /// The server's address.
        pub address: String,
        /// What was checked.
        pub points: Vec<Point>,
    }

    /// A [`Check`] with the field names of the first release.
    #[deprecated(note = "use `Check`")]
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Point {
        /// What was checked.
        pub topic: &'static str,
        /// Whether it is as it should be.
        pub state: CheckState,
        /// What was found, and what to do.
        pub says: String,
    }
}

impl LockGuard {
    /// The same as [`held_lock`](Self::held_lock).
    #[deprecated(note = "use `held_lock`")]
    #[doc(hidden)]
    #[must_use]
    pub fn hold(&self) -> HeldLock {
        self.held_lock()
    }
}

impl LockManagerBuilder {
    /// Sets [`claim_timeout`](Self::claim_timeout), and [`presence_timeout`](Self::presence_timeout) up to its maximum of 60 s.
    #[deprecated(note = "use `claim_timeout` and `presence_timeout`")]
    #[doc(hidden)]
    pub fn grace(self, grace: Duration) -> Self {
        let presence = grace.min(Duration::from_secs(60));
        self.claim_timeout(grace).presence_timeout(presence)
    }
}

impl LockManager {
    /// The same as [`server_info`](Self::server_info), with the field names of the first release.
    ///
    /// # Cancel safety
    ///
    /// As [`server_info`](Self::server_info).
    ///
    /// # Errors
    ///
    /// As [`server_info`](Self::server_info).
    #[deprecated(note = "use `server_info`")]
    #[doc(hidden)]
    pub async fn survey(&self) -> Result<Vec<backend::Survey>, BackendError> {
        let servers = self.server_info().await?.into_iter().map(|server| {
            let points = server.checks.into_iter().map(|check| backend::Point {
                topic: check.topic,
                state: check.state,
                says: check.result,
            });
            backend::Survey {
                address: server.address,
                points: points.collect(),
            }
        });
        Ok(servers.collect())
    }
}

#[expect(non_upper_case_globals, reason = "they stand for variants")]
impl LossReason {
    /// The same as [`Released`](Self::Released).
    #[deprecated(note = "use `Released`")]
    #[doc(hidden)]
    pub const GivenBack: Self = Self::Released;
    /// The same as [`WatchdogEnded`](Self::WatchdogEnded).
    #[deprecated(note = "use `WatchdogEnded`")]
    #[doc(hidden)]
    pub const KeeperEnded: Self = Self::WatchdogEnded;
}

#[expect(non_upper_case_globals, reason = "it stands for a variant")]
impl Released {
    /// The same as [`HandedOff`](Self::HandedOff).
    #[deprecated(note = "use `HandedOff`")]
    #[doc(hidden)]
    pub const Passed: Self = Self::HandedOff;
}

impl Held {
    /// The same as [`renewal_state`](Self::renewal_state).
    #[deprecated(note = "use `renewal_state`")]
    #[doc(hidden)]
    #[must_use]
    pub fn pulse(&self) -> RenewalState {
        self.renewal_state()
    }
}

impl AcquireRequest {
    /// The same as [`ticket_name`](Self::ticket_name).
    #[deprecated(note = "use `ticket_name`")]
    #[doc(hidden)]
    #[must_use]
    pub fn member(&self) -> String {
        self.ticket_name()
    }
}

impl WithdrawRequest {
    /// The same as [`ticket_name`](Self::ticket_name).
    #[deprecated(note = "use `ticket_name`")]
    #[doc(hidden)]
    #[must_use]
    pub fn member(&self) -> String {
        self.ticket_name()
    }
}

impl Notifier {
    /// The same as [`handoff`](Self::handoff).
    #[deprecated(note = "use `handoff`")]
    #[doc(hidden)]
    pub fn handed_over(&self, handoff: Handoff) {
        self.handoff(handoff);
    }
}

#[cfg(feature = "testing")]
impl crate::testing::TestLocks {
    /// The same as [`lose_replies`](Self::lose_replies).
    #[deprecated(note = "use `lose_replies`")]
    #[doc(hidden)]
    pub fn lose_answers(&self) {
        self.lose_replies();
    }

    /// The same as [`lose_handoffs`](Self::lose_handoffs).
    #[deprecated(note = "use `lose_handoffs`")]
    #[doc(hidden)]
    pub fn lose_wakeups(&self) {
        self.lose_handoffs();
    }

    /// The same as [`heal`](Self::heal).
    #[deprecated(note = "use `heal`")]
    #[doc(hidden)]
    pub fn mend(&self) {
        self.heal();
    }
}
