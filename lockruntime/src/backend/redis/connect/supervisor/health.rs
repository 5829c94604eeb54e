//! Checks a supervisor's server and its credentials.

use std::pin::pin;
use std::time::Duration;

use futures_util::future;

use super::{Source, Supervisor};
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::connect::health_check::query;
use crate::backend::redis::connect::side_connection::SideConnection;
use crate::backend::redis::durability::Looks;
use crate::backend::redis::durability::fsync::Fsync;
use crate::backend::redis::durability::permissions::{IS_DEAF, WAIT_IS_REFUSED, may_wait};
use crate::backend::redis::durability::verdict::Verdict;
use crate::backend::{BackendError, BackendErrorKind};
use crate::health::{Finding, Health};
use crate::os::clock;
use crate::telemetry::{self, Event};

impl Supervisor {
    /// Checks the server, after connecting if necessary. A server that can be reached but can't hold locks is a finding, not
    /// an error.
    pub(in crate::backend::redis::connect) async fn health(
        &self,
        limit: Duration,
    ) -> Result<Health, BackendError> {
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

    /// Once a call needs a verdict on durability, keeps it fresh forever. Each new connection is
    /// asked at once.
    pub(super) async fn monitor_durability(&self) {
        self.durability.await_start().await;
        let mut state = self.state.subscribe();
        loop {
            let following = async {
                match self.current() {
                    Some(connection) => self.follow_durability(&connection).await,
                    None => future::pending().await,
                }
            };
            future::select(pin!(state.changed()), pin!(following)).await;
        }
    }

    async fn follow_durability(&self, connection: &Connection) {
        let mut looks = Looks::new(connection, self.is_in_url());
        loop {
            let pause = self.durability.renew(&mut looks).await;
            if let Some(may_wait) = self.durability.try_wait_once(&mut looks).await {
                let mut problems = self.list_sentinel_problems();
                problems.extend((!may_wait).then_some(WAIT_IS_REFUSED));
                problems.into_iter().for_each(|it| self.emit_problem(it));
            }
            looks.rest();
            clock::sleep(pause).await;
        }
    }

    /// Names the permissions that the sentinels deny, and that calls which refuse need.
    pub(in crate::backend::redis) fn list_sentinel_problems(&self) -> Vec<&'static str> {
        match &self.source {
            Source::Server(_) => Vec::new(),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels.denials.list(),
        }
    }

    pub(super) fn misses_failovers(&self) -> bool {
        self.list_sentinel_problems().contains(&IS_DEAF)
    }

    pub(super) fn emit_problem(&self, problem: impl Into<String>) {
        telemetry::emit(&Event::Found {
            address: self.name(),
            finding: &Finding::other(problem),
        });
    }

    /// If the server is a replica, lists why calls that refuse would fail after its promotion.
    pub(in crate::backend::redis) async fn find_replica_problems(
        &self,
        limit: Duration,
    ) -> Vec<String> {
        let Err(Failure::Replica(_, Some(info))) = self.try_connection(limit).await else {
            return Vec::new();
        };
        let (Some(endpoint), Some(mut verdict)) = (self.endpoint(), Verdict::read(&info, None))
        else {
            return Vec::new();
        };
        let mut side = SideConnection::to(endpoint, Duration::ZERO);
        verdict.fsync = Fsync::read(&mut side).await;
        let problem = verdict.describe_problem();
        let mut problems = Vec::from_iter(problem.map(|problem| format!("It also {problem}")));
        if may_wait(&mut side).await == Some(false) {
            problems.push(WAIT_IS_REFUSED.to_owned());
        }
        problems
    }

    /// The findings that credentials can't be renewed at the moment.
    pub(in crate::backend::redis::connect) fn credentials_findings(&self) -> Vec<Finding> {
        match &self.source {
            Source::Server(endpoint) => endpoint.credentials_finding().into_iter().collect(),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => (sentinels.logins().iter())
                .filter_map(|endpoint| endpoint.credentials_finding())
                .collect(),
        }
    }
}
