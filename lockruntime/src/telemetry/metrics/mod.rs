//! Each version of the `metrics` crate has its own global recorder, and an exporter only sees one
//! of them. So `record.rs` is compiled once for each version that is enabled.

#![cfg_attr(
    all(feature = "metrics-0_24", feature = "metrics-0_25"),
    expect(clippy::duplicate_mod, reason = "each copy uses another `facade`")
)]

#[cfg(feature = "metrics-0_24")]
#[path = "."]
mod v0_24 {
    use ::metrics as facade;
    pub(super) mod record;
}

#[cfg(feature = "metrics-0_25")]
#[path = "."]
mod v0_25 {
    use ::metrics_0_25 as facade;
    pub(super) mod record;
}

pub(super) fn event(event: &super::Event<'_>) {
    #[cfg(feature = "metrics-0_24")]
    v0_24::record::event(event);
    #[cfg(feature = "metrics-0_25")]
    v0_25::record::event(event);
}

pub(super) fn backend_failure(lock: super::Subject<'_>, kind: crate::error::BackendErrorKind) {
    #[cfg(feature = "metrics-0_24")]
    v0_24::record::backend_failure(lock, kind);
    #[cfg(feature = "metrics-0_25")]
    v0_25::record::backend_failure(lock, kind);
}

pub(super) fn mismatch(template: &'static str, reason: &'static str) {
    #[cfg(feature = "metrics-0_24")]
    v0_24::record::mismatch(template, reason);
    #[cfg(feature = "metrics-0_25")]
    v0_25::record::mismatch(template, reason);
}

pub(super) fn background(key: &'static str, event: &super::BackgroundEvent<'_>) {
    #[cfg(feature = "metrics-0_24")]
    v0_24::record::background(key, event);
    #[cfg(feature = "metrics-0_25")]
    v0_25::record::background(key, event);
}

pub(super) fn availability(backend: &str, address: &str, is_available: bool) {
    #[cfg(feature = "metrics-0_24")]
    v0_24::record::availability(backend, address, is_available);
    #[cfg(feature = "metrics-0_25")]
    v0_25::record::availability(backend, address, is_available);
}

pub(super) fn stuck_calls(template: &'static str, what: super::Stuck, count: u32) {
    #[cfg(feature = "metrics-0_24")]
    v0_24::record::stuck_calls(template, what, count);
    #[cfg(feature = "metrics-0_25")]
    v0_25::record::stuck_calls(template, what, count);
}
