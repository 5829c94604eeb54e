//! The part of a supervisor's task that keeps its [`Monitor`](super::Monitor) up to date.

use std::pin::pin;
use std::time::Duration;

use futures_util::future;

use super::Looks;
use super::fsync::Fsync;
use super::permissions::{IS_DEAF, WAIT_IS_REFUSED, may_wait};
use super::verdict::Verdict;
use crate::backend::redis::connect::{Connection, Failure, SideConnection, Source, Supervisor};
use crate::health::Finding;
use crate::os::clock;
use crate::telemetry::{self, Event};

impl Supervisor {
    /// Once a call needs a verdict on durability, keeps it fresh forever. Each new connection is
    /// asked at once.
    pub(crate) async fn monitor_durability(&self) {
        self.durability.await_start().await;
        let mut state = self.subscribe();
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
    pub(crate) fn list_sentinel_problems(&self) -> Vec<&'static str> {
        match &self.source {
            Source::Server(_) => Vec::new(),
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => sentinels.denials.list(),
        }
    }

    pub(super) fn misses_failovers(&self) -> bool {
        self.list_sentinel_problems().contains(&IS_DEAF)
    }

    pub(crate) fn emit_problem(&self, problem: impl Into<String>) {
        telemetry::emit(&Event::Found {
            address: self.name(),
            finding: &Finding::other(problem),
        });
    }

    /// If the server is a replica, lists why calls that refuse would fail after its promotion.
    pub(crate) async fn find_replica_problems(&self, limit: Duration) -> Vec<String> {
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
}
