//! Settings from the environment.

use crate::error::ConfigError;
use crate::net::lock_url;

/// `None` if the text is empty: shells pass unset variables like this.
pub(super) fn set(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// The value of an environment variable, without quotes around it; `None` if it is empty or not set.
pub(super) fn variable(name: &str) -> Result<Option<String>, ConfigError> {
    match std::env::var(name) {
        // only white space is a mistake, which the setting's own check names
        Ok(text) if text.trim().is_empty() => Ok(set(&text)),
        Ok(text) => Ok(set(lock_url::unquoted(&text))),
        Err(std::env::VarError::NotPresent) => Ok(None),
        Err(std::env::VarError::NotUnicode(_)) => {
            Err(ConfigError::new(format!("{name} is not valid UTF-8")))
        }
    }
}
