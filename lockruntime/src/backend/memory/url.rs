//! `memory://`, which has no settings.

use super::MemoryBackend;
use crate::error::ConfigError;
use crate::net::lock_url::{self, LockUrl};

impl MemoryBackend {
    pub(crate) fn from_url(url: &LockUrl) -> Result<Self, ConfigError> {
        url.check()?;
        match url.parameters.first() {
            Some((name, _)) => Err(lock_url::unknown_parameter(
                name,
                &[],
                url.has_slipped_password(),
            )),
            None => Ok(Self::new()),
        }
    }
}
