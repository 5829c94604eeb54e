//! Locks in PostgreSQL. The [guide](crate::guide::postgres) says how to use them.
//!
//! # Algorithm
//!
//! Holders and waiting tickets are rows, so neither needs a connection of its own. The functions of
//! the [`schema`](crate::schema) change these rows in the same steps as the
//! [`memory`](super::memory) backend.
//!
//! ```text
//!  request --> queue --> a free connection takes up to 64 requests of one kind --> one statement, which is one transaction:
//!                                                                                    for each request: mutex, clock, change
//!  listener <-- "send your request again" <------------------------------------------ commit: durable or lazy
//! ```
//!
//! A key's *mutex* is an advisory lock that is released when the transaction ends. A *durable*
//! commit waits for the disk, and for synchronous replicas. A *lazy* commit doesn't, so a crash can
//! lose it. A call with `on_interrupted = "refuse"` also waits for asynchronous standbys.
//!
//! # Invariants
//!
//! 1. **One request per key at a time.** A request reads the clock and the rows only after it has
//!    the mutex. That needs `READ COMMITTED`. So a withdrawal that is executed after an acquire
//!    request's deadline sees everything that this request did.
//!    A large batch takes all its mutexes first, and then handles its free keys in one statement.
//! 2. **A reply that lets a function start or continue is durable**: a grant, a renewal, and a
//!    handoff within the process. So are results, marks and `min_hold`. The log is written in
//!    order, so a durable commit also persists all lazy ones before it.
//! 3. **Data lost in a crash only costs time.** A ticket that was lost joins the queue again. A
//!    lock whose release was lost stays until its lease expires.
//! 4. **A handoff message has no token.** The handoff is lazy. The ticket sends another acquire
//!    request, which makes it durable. A message that can't be sent is dropped, and a heartbeat
//!    finds the handoff.
//! 5. **No deadlocks.** A batch takes its mutexes in the order of the keys' hashes, and waits for
//!    them only until its requests are late.
//! 6. **No request depends on the state of a session.** So a pooler may give each statement to
//!    another server process. Statements are only prepared if the login's process id proves that
//!    there is no pooler.
//! 7. **A fixed number of connections.** One of them only serves renewals and heartbeats, unless it
//!    is the last. A silent connection is only replaced when the server is no longer running its
//!    last statement, so a server whose commits hang doesn't fill up with them. Another connection
//!    of the pool finds that out, or one spare connection at a time.
//! 8. **Requests of one kind for one key keep their order**, because a key is on one connection
//!    until its batch is answered or late.
//! 9. **No request depends on a sweep.** Each one checks expiry times itself.
//! 10. **A key's name lasts as long as its marks.** Only the table `locks` has the name, so a
//!     manager extends the rows of marked keys before it sweeps.
//! 11. **A manager stays with its primary and that one's successors.** It doesn't move to another
//!     host of its URL whose primary belongs to another cluster, or to an earlier timeline.
//!
//! # Dropping
//!
//! A request that is dropped in the queue is never sent. One that was sent belongs to its
//! connection, which reads the reply. The backend never cancels a statement: a cancelled commit
//! would be visible before a synchronous replica has it.
//!
//! # The URL in detail
//!
//! [The guide](crate::guide::postgres#url) lists its parameters.
//!
//! - If the URL names a certificate, `sslmode` is `require` by default. With `sslrootcert=system`
//!   or the builder's `tls`, the default is `verify-full`.
//! - `ssl=true` means `sslmode=require`. In a URL that begins with `jdbc:`, it means `verify-full`.
//! - The tokens of [`credentials`](crate::LockManagerBuilder::credentials) are sent as passwords,
//!   so PostgreSQL 18's OAuth isn't supported. A connection stays open after its password has
//!   expired. If the credentials name another user, the manager reconnects as that user. Only the
//!   connection for `listen=host` waits until it has to reconnect.
//! - The manager ignores parameters that only tune other clients, such as `keepalives`,
//!   `connection_limit` and `supa`. Any other unknown parameter is an error.
//! - The manager obeys `PGSSLMODE`, `PGREQUIRESSL`, `PGCHANNELBINDING` and
//!   `PGSSLMINPROTOCOLVERSION` where they are stricter than the URL, even than `sslmode=disable`.
//!   `PGSSLROOTCERT` applies if neither the URL nor the builder names a CA, and the mode is at
//!   least `require`, which it makes the default. Its value `system` means `verify-full`, and is an
//!   error with a mode that allows plain text.
//! - It refuses the demands that it can't meet, as variables and as parameters:
//!   `PGGSSENCMODE=require`, `PGREQUIREAUTH`, `PGREQUIREPEER`, `PGSSLCRL`, `PGSSLCRLDIR`, and any
//!   `PGSSLCERTMODE` but `allow`. It reads no service file, so with `PGSERVICE`, the URL needs an
//!   `sslmode`.
//! - It doesn't read `PGPASSWORD`, the other variables of libpq, `~/.pgpass` or `~/.postgresql`.
//! - If TLS fails under `prefer`, the manager goes on without it, and warns.
//! - The manager can only verify a certificate of X.509 version 3, whose key doesn't use the curve
//!   P-521. For `verify-full`, the certificate must have the host in its `subjectAltName`.

mod activity;
mod addresses;
mod caller;
mod connect;
mod connection;
mod failure;
mod grants;
mod health;
mod hosts;
mod inspect;
mod interrupted;
mod lineage;
mod listener;
mod login;
mod login_id;
mod migrate;
mod parameters;
mod pool;
mod prepared;
mod queue;
mod replace;
mod requests;
mod results;
mod server_clock;
mod standbys;
mod sweep;
mod tls;
mod url;
mod value;
mod variables;
mod wishes;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::{join_all, join5};

use super::export::{Entry, Export, Exported, Server};
use super::patience::MinWait;
use super::{
    AcquireReply, AcquireRequest, Acquired, Backend, BackendError, BoxFuture, Capabilities, Check,
    DurabilityProof, HeartbeatReply, HeartbeatRequest, InterruptedList, Inventory, Listing,
    Notifier, ReleaseRequest, Released, RenewRequest, Renewed, Replaced, Replacement, Replies,
    ServerInfo, Snapshot, WithdrawRequest, Withdrawn,
};
use crate::error::ConfigError;
use crate::health::Health;
use crate::net::credentials::CredentialsSource;
use crate::net::lock_url::LockUrl;
use crate::net::tls::TlsSettings;
use crate::os::clock;
use connect::Connector;
use listener::{Listener, Route};
pub use migrate::migrate;
use pool::Pool;
pub(crate) use standbys::NeverPromoted;
use standbys::{PostgresProof, Standbys};
use sweep::Sweeper;
use url::{Listen, Location};

/// How long `lockctl` waits for standbys. A bulk write can leave them behind for a while.
const WRITES_LIMIT: Duration = Duration::from_secs(10);

/// The backend of `postgres://`.
#[derive(Clone)]
pub(crate) struct PostgresBackend(Arc<Parts>);

struct Parts {
    pool: Pool,
    listener: Listener,
    sweeper: Sweeper,
    standbys: Standbys,
}

impl PostgresBackend {
    /// Doesn't connect yet.
    pub(crate) fn from_url(
        url: &LockUrl,
        credentials: Option<&CredentialsSource>,
        certificates: Option<&TlsSettings>,
        min_wait: MinWait,
        never_promoted: NeverPromoted,
    ) -> Result<Self, ConfigError> {
        let location = Location::of(url)?;
        let connector = |location: &Location| Connector::new(location, credentials, certificates);
        let direct = |location: &Location| Ok(Route::Direct(Box::new(connector(location)?)));
        let pool = Pool::new(connector(&location)?, location.connections, min_wait);
        let sweeper = Sweeper::new(location.schema.clone());
        let route = match location.listen.clone() {
            Listen::Nowhere => Route::Nowhere,
            Listen::LikeRequests => Route::LikeRequests,
            Listen::At(hosts) => direct(&Location { hosts, ..location })?,
            Listen::Url(location) => direct(&location)?,
        };
        Ok(Self(Arc::new(Parts {
            pool,
            listener: Listener::new(route),
            sweeper,
            standbys: Standbys::new(never_promoted),
        })))
    }

    pub(crate) fn database(&self) -> Option<&str> {
        self.0.pool.connector().database()
    }

    fn with<T, F>(&self, call: impl FnOnce(Arc<Parts>) -> F) -> BoxFuture<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        Box::pin(call(Arc::clone(&self.0)))
    }
}

impl fmt::Debug for PostgresBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PostgresBackend")
            .field(&self.name())
            .finish()
    }
}

impl Backend for PostgresBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            across_processes: true,
            fifo: true,
            handoff_messages: self.0.listener.is_wanted(),
            shares: true,
            once: true,
            marks: true,
            is_postgres: true,
            ..Capabilities::new()
        }
    }

    fn name(&self) -> String {
        self.0.pool.connector().name().to_owned()
    }

    fn run(&self, channel: &str, notifier: Notifier) -> BoxFuture<()> {
        let (name, channel) = (channel.to_owned(), listener::channel(channel));
        self.0.standbys.notifier.get_or_init(|| notifier.clone());
        self.with(async move |parts| {
            let pool = &parts.pool;
            join5(
                pool.run(&notifier),
                parts.listener.run(pool, &channel, &notifier),
                parts.sweeper.run(pool, &name, &notifier),
                parts.standbys.run(pool),
                pool.connector().keep_credentials_fresh(),
            )
            .await;
        })
    }

    fn acquire(&self, request: AcquireRequest) -> BoxFuture<AcquireReply> {
        self.with(async move |parts| {
            let starts = parts.listener.starts();
            let reply = requests::acquire(&parts.pool, &request).await;
            match reply.outcome {
                Ok(Acquired::Queued { number, .. }) => {
                    parts.listener.queued(request.ticket, number, starts)
                }
                Ok(Acquired::Held { .. }) => parts.sweeper.start(),
                _ => {}
            }
            reply
        })
    }

    fn heartbeat(
        &self,
        batch: Vec<HeartbeatRequest>,
        replies: Replies<HeartbeatReply>,
    ) -> BoxFuture<()> {
        self.with(async move |parts| {
            let each = batch.iter().enumerate().map(async |(index, one)| {
                replies.report(index, requests::heartbeat(&parts.pool, one).await);
            });
            join_all(each).await;
        })
    }

    fn renew(&self, batch: Vec<RenewRequest>, replies: Replies<Renewed>) -> BoxFuture<()> {
        self.with(async move |parts| {
            let replies = &replies;
            let each = batch.iter().enumerate().map(|(index, one)| {
                requests::renew(&parts.pool, one, move |reply| replies.report(index, reply))
            });
            join_all(each).await;
        })
    }

    fn release(&self, request: ReleaseRequest) -> BoxFuture<Result<Released, BackendError>> {
        self.with(async move |parts| requests::release(&parts.pool, &request).await)
    }

    fn withdraw(&self, request: WithdrawRequest) -> BoxFuture<Result<Withdrawn, BackendError>> {
        self.with(async move |parts| requests::withdraw(&parts.pool, &request).await)
    }

    fn health(&self) -> BoxFuture<Result<Health, BackendError>> {
        self.with(async move |parts| health::health(&parts.pool, &parts.listener).await)
    }

    fn check_durability(&self, _: &str) -> BoxFuture<Result<DurabilityProof, BackendError>> {
        let proof = PostgresProof(Arc::downgrade(&self.0));
        Box::pin(std::future::ready(Ok(DurabilityProof(Arc::new(proof)))))
    }

    /// Nothing notices a loss. Calls fail while an emptied database lacks the schema, but a
    /// `migrate` at the next start recreates it, and a retry then pays again.
    fn check_data_loss(&self) -> BoxFuture<Result<(), BackendError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn confirm_writes(&self) -> BoxFuture<Result<(), BackendError>> {
        self.with(async move |parts| {
            let since = clock::now();
            // A standby that confirms this commit has all earlier ones, even those that didn't wait.
            health::trial(&parts.pool).await?;
            (parts.standbys.confirm(&parts.pool, since, WRITES_LIMIT)).await
        })
    }

    fn describe_servers(&self) -> BoxFuture<Result<Vec<Server>, BackendError>> {
        self.with(async move |parts| Ok(vec![inspect::describe_server(&parts.pool).await?]))
    }

    fn check_hosts(&self) -> BoxFuture<Result<Vec<Check>, BackendError>> {
        self.with(async move |parts| health::hosts::check(&parts.pool).await)
    }

    fn migrate(&self) -> BoxFuture<Result<usize, BackendError>> {
        self.with(async move |parts| migrate::apply(parts.pool.connector()).await)
    }

    fn list(&self, listing: Listing) -> BoxFuture<Result<Inventory, BackendError>> {
        self.with(async move |parts| inspect::list(&parts.pool, &listing).await)
    }

    fn list_interrupted(
        &self,
        listing: Listing,
    ) -> BoxFuture<Result<InterruptedList, BackendError>> {
        self.with(async move |parts| interrupted::list(&parts.pool, &listing).await)
    }

    fn server_info(&self, _: Listing) -> BoxFuture<Result<Vec<ServerInfo>, BackendError>> {
        self.with(async move |parts| {
            Ok(vec![
                health::checks(&parts.pool, &parts.listener, &parts.standbys).await,
            ])
        })
    }

    fn result(
        &self,
        record: &str,
        forget: bool,
    ) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let id = value::id(record);
        self.with(async move |parts| inspect::result(&parts.pool, id, forget).await)
    }

    fn read_result(&self, record: &str) -> BoxFuture<Result<Option<Entry>, BackendError>> {
        let record = record.to_owned();
        self.with(async move |parts| results::read(&parts.pool, record).await)
    }

    fn replace_result(
        &self,
        record: &str,
        replacement: Replacement,
    ) -> BoxFuture<Result<Replaced, BackendError>> {
        let id = value::id(record);
        self.with(async move |parts| replace::replace_result(&parts.pool, id, replacement).await)
    }

    fn export_results(&self, export: Export) -> BoxFuture<Result<Exported, BackendError>> {
        self.with(async move |parts| results::export(&parts.pool, &export).await)
    }

    fn mark(&self, record: &str) -> BoxFuture<Result<Option<Duration>, BackendError>> {
        let id = value::id(record);
        self.with(async move |parts| inspect::mark(&parts.pool, id).await)
    }

    fn mark_start(&self, record: &str) -> BoxFuture<Result<Option<SystemTime>, BackendError>> {
        let id = value::id(record);
        self.with(async move |parts| inspect::mark_start(&parts.pool, id).await)
    }

    fn snapshot(&self, record: &str) -> BoxFuture<Result<Snapshot, BackendError>> {
        let id = value::id(record);
        self.with(async move |parts| inspect::snapshot(&parts.pool, id).await)
    }
}
