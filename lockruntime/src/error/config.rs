//! The error of a manager that can't be built, or of a job or a leader that can never run.

/// An invalid or unsupported URL or setting.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

impl ConfigError {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }
}
