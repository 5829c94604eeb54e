//! How a connection must be protected.

use super::url::SslMode;

/// The protection that a URL and libpq's variables ask for.
#[derive(Clone)]
pub(super) struct Wishes {
    pub(super) mode: SslMode,
    pub(super) tls_1_3: bool,
    /// Whether a variable requires it. The URL's `channel_binding` is a part of the login.
    pub(super) channel_binding: bool,
    /// The variable that asks for TLS even with `sslmode=disable`.
    pub(super) mode_variable: Option<&'static str>,
    /// The variables that demand something, for errors.
    pub(super) variables: Vec<&'static str>,
}

impl Wishes {
    pub(super) fn new(mode: SslMode, tls_1_3: bool) -> Self {
        Self {
            mode,
            tls_1_3,
            channel_binding: false,
            mode_variable: None,
            variables: Vec::new(),
        }
    }
}
