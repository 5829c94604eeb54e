//! A backend behind an `Arc`, such as `Arc<dyn Backend>`.

use std::sync::Arc;
use std::time::Duration;

use super::export::{Export, Server};
use super::{
    AcquireReply, AcquireRequest, Backend, BackendError, BoxFuture, CallerConnections,
    Capabilities, DurabilityProof, HeartbeatReply, HeartbeatRequest, InterruptedList, Inventory,
    Listing, Notifier, ReleaseRequest, Released, RenewRequest, Renewed, Replaced, Replacement,
    Replies, ServerInfo, Snapshot, WithdrawRequest, Withdrawn,
};
use crate::health::Health;

#[warn(clippy::missing_trait_methods)]
impl<B: Backend + ?Sized> Backend for Arc<B> {
    fn capabilities(&self) -> Capabilities {
        B::capabilities(self)
    }

    fn name(&self) -> String {
        B::name(self)
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        B::run(self, channel, notifier)
    }

    fn part(&self, record: &str) -> usize {
        B::part(self, record)
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        B::acquire(self, request)
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        B::heartbeat(self, batch, replies)
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        B::renew(self, batch, replies)
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        B::release(self, request)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        B::withdraw(self, request)
    }

    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        B::health(self)
    }

    fn check_durability(&self, record: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        B::check_durability(self, record)
    }

    fn migrate(&self) -> BoxFuture<Result<usize, BackendError>> {
        B::migrate(self)
    }

    fn finish(&self) -> BoxFuture<()> {
        B::finish(self)
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        B::list(self, listing)
    }

    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        B::list_interrupted(self, listing)
    }

    fn server_info(&self, listing: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        B::server_info(self, listing)
    }

    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        B::result(self, record, forget)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Replaced, BackendError>> {
        B::read_result(self, record)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        B::replace_result(self, record, replacement)
    }

    fn describe_servers(&self) -> BoxFuture<Result<Vec<Server>, BackendError>> {
        B::describe_servers(self)
    }

    fn export_results(&self, export: Export) -> BoxFuture<Result<Vec<String>, BackendError>> {
        B::export_results(self, export)
    }

    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        B::mark(self, record)
    }

    fn caller_connections(&self) -> Option<CallerConnections> {
        B::caller_connections(self)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        B::snapshot(self, record)
    }
}
