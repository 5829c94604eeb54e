//! Where a supervisor finds its server.

use crate::backend::redis::connect::endpoint::Endpoint;
use crate::backend::redis::connect::failure::Failure;
#[cfg(feature = "sentinel")]
use crate::backend::redis::connect::sentinel::Sentinels;

/// Where the server is.
pub(crate) enum Source {
    /// Always at the same address.
    Server(Box<Endpoint>),
    /// Where the sentinels say.
    #[cfg(feature = "sentinel")]
    Master(Box<Sentinels>),
}

impl Source {
    pub(super) fn no_reply(&self) -> Failure {
        match self {
            Self::Server(endpoint) => endpoint.no_reply(),
            #[cfg(feature = "sentinel")]
            Self::Master(sentinels) => (sentinels.logins().iter())
                .find_map(|endpoint| endpoint.awaits_credentials())
                .or_else(|| sentinels.awaits_lookup())
                .unwrap_or(Failure::NoReply { tls: false }),
        }
    }

    /// Renews the credentials and follows the sentinels, forever.
    pub(super) async fn watch(&self) {
        match self {
            Self::Server(endpoint) => endpoint.keep_credentials_fresh(&endpoint.address).await,
            #[cfg(feature = "sentinel")]
            Self::Master(sentinels) => sentinels.watch().await,
        }
    }

    pub(super) fn must_be_master(&self) -> bool {
        !matches!(self, Self::Server(_))
    }
}
