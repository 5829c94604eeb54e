//! Checks a supervisor's server and its credentials.

use std::time::Duration;

use super::{Source, Supervisor};
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::connect::health_check::query;
use crate::backend::{BackendError, BackendErrorKind};
use crate::health::{Finding, Health};

impl Supervisor {
    /// Checks the server, after connecting if necessary. A server that can be reached but can't hold locks is a finding, not
    /// an error.
    pub(crate) async fn health(&self, limit: Duration) -> Result<Health, BackendError> {
        let connection = match self.try_connection(limit).await {
            Ok(connection) => connection,
            Err(Failure::Rights(rights)) => {
                let mut health = Health::new();
                health.findings = rights.findings();
                return Ok(health);
            }
            Err(Failure::Replica(health, _)) => return Ok(*health),
            Err(failure) => return Err(failure.into_error(self.name())),
        };
        let mut health = query(&connection).await.ok_or_else(|| {
            let message = format!(
                "Redis at {} didn't reply to INFO in time; it may be overloaded or unreachable",
                connection.address()
            );
            BackendError::new(BackendErrorKind::Timeout, message)
        })?;
        health.findings.extend(self.credentials_findings());
        health.findings.extend(self.name_state.finding());
        Ok(health)
    }

    /// The findings that credentials can't be renewed at the moment.
    pub(crate) fn credentials_findings(&self) -> Vec<Finding> {
        match &self.source {
            Source::Server(endpoint) => endpoint.credentials_finding().into_iter().collect(),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => (sentinels.logins().iter())
                .filter_map(|endpoint| endpoint.credentials_finding())
                .collect(),
        }
    }
}
