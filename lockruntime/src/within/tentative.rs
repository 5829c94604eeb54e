//! Claims that a call has written before it had its turn.
//!
//! A call only learns its transaction from the reply to its claim, so it asks for its turn after
//! that. The server gives the claim to the first statement, while the process gives the turn to the
//! first call that is polled. If these are different calls, the turn decides.
//!
//! 1. A claim is *tentative* from before it is sent until its call confirms it or has removed it.
//!    The call's function hasn't started during that time.
//! 2. A call that may run *revokes* a tentative claim in its way, and removes it. It doesn't wait
//!    for the owner, which may never be polled again.
//! 3. A revoked claim is never confirmed. Its owner claims again in its turn, with a new token, so
//!    a late removal can't hit the claim of a running function.
//!
//! If the owner is dropped, its claim blocks the key like that of any dropped call. If the revoking
//! call is dropped, the owner or the next call removes the claim.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::os::mutex::lock;
use crate::token::OwnerToken;

static CLAIMS: Mutex<BTreeMap<OwnerToken, State>> = Mutex::new(BTreeMap::new());

#[derive(PartialEq)]
enum State {
    Valid,
    Revoked,
}

/// Other calls can revoke the claim with this token until this is confirmed or dropped.
pub(super) struct Tentative(OwnerToken);

impl Tentative {
    pub(super) fn new(claim: OwnerToken) -> Self {
        lock(&CLAIMS).insert(claim, State::Valid);
        Self(claim)
    }

    /// Makes the claim final, or returns `false` if it was revoked.
    pub(super) fn confirm(&self) -> bool {
        let mut claims = lock(&CLAIMS);
        claims.get(&self.0) == Some(&State::Valid) && claims.remove(&self.0).is_some()
    }
}

impl Drop for Tentative {
    fn drop(&mut self) {
        lock(&CLAIMS).remove(&self.0);
    }
}

/// Returns `false` if the claim with this text isn't tentative, so its function may have started.
pub(super) fn revoke(text: &[u8]) -> bool {
    let token = str::from_utf8(text.trim_ascii_end())
        .ok()
        .and_then(OwnerToken::parse);
    let mut claims = lock(&CLAIMS);
    let Some(state) = token.and_then(|token| claims.get_mut(&token)) else {
        return false;
    };
    *state = State::Revoked;
    true
}
