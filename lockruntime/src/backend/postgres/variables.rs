//! The variables of libpq that demand encryption. A service's own pool obeys them, so its locks and
//! results must not travel with less protection. They never weaken what the URL asks for.

use super::url::{SslMode, TlsParameters, ssl_mode};
use crate::error::ConfigError;
use crate::net::lock_url::unquoted;

/// An empty variable counts as unset. One that isn't UTF-8 is kept, so that it is refused.
pub(super) fn read(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?;
    let value = unquoted(&value.to_string_lossy()).to_owned();
    (!value.is_empty()).then_some(value)
}

/// Returns the mode, which is at least the URL's `mode`, and `PGSSLROOTCERT` if that applies.
pub(super) fn strengthen(
    url: &TlsParameters,
    mode: SslMode,
    read: &dyn Fn(&str) -> Option<String>,
) -> Result<(SslMode, Option<String>), ConfigError> {
    if !url.declines_gssapi && read("PGGSSENCMODE").as_deref() == Some("require") {
        return Err(ConfigError::new(
            "PGGSSENCMODE is require, but GSSAPI encryption isn't supported; add \
             gssencmode=disable&sslmode=verify-full to the lock URL",
        ));
    }
    let demanded = match read("PGSSLMODE") {
        Some(text) => {
            let invalid = |_names_the_url| {
                ConfigError::new(
                    "PGSSLMODE must be disable, allow, prefer, require, verify-ca or verify-full",
                )
            };
            Some(ssl_mode(&text).map_err(invalid)?)
        }
        None if read("PGREQUIRESSL").as_deref() == Some("1") => Some(SslMode::Require),
        None => None,
    };
    let mut mode = mode.max(demanded.unwrap_or(mode));
    let Some(root) = read("PGSSLROOTCERT").filter(|_| url.root.is_none()) else {
        return Ok((mode, None));
    };
    if demanded.or(url.mode).or(url.switch).is_none() {
        mode = mode.max(SslMode::Require);
    }
    if mode < SslMode::Require {
        // A certificate that fails the check would make this mode fall back to plain text.
        return Ok((mode, None));
    }
    if root == "system" {
        // Anyone can get a certificate from the system's CAs, so only its name proves anything.
        mode = SslMode::VerifyFull;
    }
    Ok((mode, Some(root)))
}

#[cfg(test)]
mod tests {
    use super::SslMode::{Disable, Prefer, Require, VerifyFull};
    use super::*;

    fn apply(mode: Option<SslMode>, variables: &str) -> Result<(SslMode, bool), ConfigError> {
        let url = TlsParameters {
            mode,
            ..TlsParameters::default()
        };
        let read = |name: &str| {
            let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.find_map(|(other, value)| (other == name).then(|| value.to_owned()))
        };
        let (mode, root) = strengthen(&url, mode.unwrap_or(Prefer), &read)?;
        Ok((mode, root.is_some()))
    }

    #[test]
    fn the_variables_only_ever_strengthen_the_mode() {
        for (url, variables, expected) in [
            (None, "", (Prefer, false)),
            (None, "PGSSLMODE=disable", (Prefer, false)),
            (None, "PGSSLMODE=verify-full", (VerifyFull, false)),
            (None, "PGREQUIRESSL=1", (Require, false)),
            (None, "PGSSLROOTCERT=ca", (Require, true)),
            (None, "PGSSLROOTCERT=system", (VerifyFull, true)),
            (None, "PGSSLMODE=prefer PGSSLROOTCERT=ca", (Prefer, false)),
            (Some(Disable), "PGSSLMODE=require", (Require, false)),
            (Some(Disable), "PGSSLROOTCERT=ca", (Disable, false)),
            (Some(VerifyFull), "PGSSLMODE=allow", (VerifyFull, false)),
            (Some(VerifyFull), "PGSSLROOTCERT=ca", (VerifyFull, true)),
        ] {
            assert_eq!(apply(url, variables).unwrap(), expected, "{variables}");
        }
    }

    #[test]
    fn a_demand_that_cannot_be_met_is_refused() {
        for name in ["PGSSLMODE=verify_full", "PGGSSENCMODE=require"] {
            let error = apply(None, name).unwrap_err().to_string();
            assert!(error.starts_with(&name[..9]), "{error}");
        }
    }
}
