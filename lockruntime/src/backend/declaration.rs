//! What the tools ask about a server's declaration.
//!
//! These types can't be named outside this crate, because a service that declared its own server
//! at start-up would hide every loss of data.

use std::time::Duration;

/// For this long, payments on a server without replicas rely on one read of its declaration.
pub(crate) const DECLARATION_TRUST: Duration = Duration::from_secs(1);

/// What to do with the declaration of the manager's `app` and `env`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclarationRequest {
    /// Changes nothing.
    Read,
    /// Writes it, also over an existing one.
    Declare,
    /// Deletes it.
    Retire,
}

/// What a request has found, before its own change.
#[derive(Clone, Debug)]
pub struct DeclarationState {
    /// The address of the master that has answered.
    pub(crate) server: String,
    /// The words `app APP and env ENV`.
    pub(crate) names: String,
    /// What the tools say if the server is undeclared. It is no warning, because they can't know
    /// whether the service makes any call that needs a declaration.
    pub(crate) note: Option<String>,
}

impl DeclarationState {
    pub(crate) fn is_declared(&self) -> bool {
        self.note.is_none()
    }
}
