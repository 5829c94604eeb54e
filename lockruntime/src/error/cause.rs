//! The messages of the errors that have a [`BackendError`] as their source.
//!
//! `Display` leaves the source out, because it has the backend's address, and a wrapper such as
//! actix-web's default `ResponseError` sends that text to clients. `{:#}` includes it, as with
//! anyhow, so that it reaches our log even through an error type of which we only know `Display`.
#![expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "thiserror passes each field by reference"
)]

use std::fmt::{Formatter, Result};

use super::{BackendError, BackendErrorKind};
use crate::key::LockKey;
use crate::options::Mode;

pub(super) fn backend(
    key: &LockKey,
    _: &Mode,
    source: &BackendError,
    _inner: &bool,
    f: &mut Formatter<'_>,
) -> Result {
    let kind = source.kind();
    #[expect(clippy::wildcard_enum_match_arm, reason = "`describe` has every kind")]
    match kind {
        BackendErrorKind::Permission => write!(f, "permission denied for lock {key:?}")?,
        BackendErrorKind::NoQuorum => write!(f, "lock {key:?} failed to reach a quorum")?,
        BackendErrorKind::NotReplicated => {
            write!(f, "lock {key:?} was not confirmed by enough replicas")?;
        }
        _ if f.alternate() => write!(f, "lock {key:?}")?,
        _ => write!(f, "lock {key:?}: {}", describe(kind))?,
    }
    if !f.alternate() {
        return write_progress(source, f);
    }
    write!(f, ": {source}")?;
    if kind == BackendErrorKind::NoQuorum {
        f.write_str("; retry, and run `lockctl doctor` to check each master")?;
    }
    Ok(())
}

pub(super) fn commit_unknown(
    key: &LockKey,
    _: &Mode,
    source: &BackendError,
    _once: &bool,
    f: &mut Formatter<'_>,
) -> Result {
    write!(
        f,
        "lock {key:?}: the transaction may or may not have committed"
    )?;
    if f.alternate() {
        write!(f, ": {source}")?;
    }
    Ok(())
}

/// Without this, a reader would assume that the function didn't run.
fn write_progress(source: &BackendError, f: &mut Formatter<'_>) -> Result {
    if source.is_rolled_back() {
        f.write_str(", so the function's writes were rolled back")
    } else if source.is_after_work() {
        f.write_str(", after the work had run")
    } else {
        Ok(())
    }
}

fn describe(kind: BackendErrorKind) -> &'static str {
    match kind {
        BackendErrorKind::Unreachable => "the backend is unreachable",
        BackendErrorKind::Timeout => "the backend didn't reply in time",
        BackendErrorKind::NoQuorum
        | BackendErrorKind::NotReplicated
        | BackendErrorKind::NotReady
        | BackendErrorKind::ReadOnly
        | BackendErrorKind::OutOfMemory => "the backend has refused the request for now",
        BackendErrorKind::Tls => "the backend's TLS handshake failed",
        BackendErrorKind::Permission | BackendErrorKind::Foreign | BackendErrorKind::Protocol => {
            "the request to the backend failed"
        }
        BackendErrorKind::Undeclared => "the backend is new to this call, or has lost its data",
        BackendErrorKind::Unsupported => "the backend is missing, or isn't set up for this call",
    }
}
