//! Opens one connection, and checks that its server can hold locks for this user.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{self, BoxFuture, FutureExt};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, RedisError, Value};

use super::{Source, Supervisor};
use crate::backend::Notifier;
use crate::backend::redis::connect::connection::Connection;
use crate::backend::redis::connect::endpoint::{self, CONNECT_TIMEOUT, Endpoint};
use crate::backend::redis::connect::failure::Failure;
use crate::backend::redis::connect::health_check;
use crate::backend::redis::connect::liveness::Liveness;
use crate::backend::redis::connect::login::Session;
use crate::backend::redis::connect::strict_proxy::StrictProxy;
use crate::backend::redis::connect::subscriber::{self, Refused, Subscriber};
use crate::backend::redis::connect::transport::Transport;
use crate::backend::redis::{info, reply, rights, server_error};
use crate::health::Finding;
use crate::os::clock::{self, millis_up};

/// A new connection, and the task that keeps its subscription and its logins.
pub(super) struct Connected {
    pub(super) connection: Connection,
    pub(super) liveness: Arc<Liveness>,
    pub(super) task: BoxFuture<'static, ()>,
    /// The address that it has reached; see [`Reached`](endpoint::Reached).
    pub(super) peer: Vec<SocketAddr>,
}

/// What a server tells about its current run. A quorum can't notice a restart without it.
enum Run {
    /// The server isn't a node of a quorum.
    NotNeeded,
    /// See [`info::run`].
    Known(String, Duration),
    /// It has the server's message, if that has refused `INFO`.
    Hidden(Option<String>),
}

impl Supervisor {
    /// A spare reports no round trip, because it is usually opened during a stall and then dropped.
    pub(super) async fn connect(
        &self,
        channel: &str,
        notifier: &Notifier,
        is_spare: bool,
    ) -> Result<Connected, Failure> {
        // These futures are so large that their copies would overflow the stack of a debug build.
        let connect = |endpoint: Endpoint| -> BoxFuture<'_, _> {
            Box::pin(async move {
                self.connect_to(&endpoint, channel, notifier, is_spare)
                    .await
            })
        };
        match &self.source {
            #[cfg(feature = "cluster")]
            Source::Server(endpoint) if self.cluster_ids.is_some() => {
                let connecting = connect(Endpoint::clone(endpoint));
                Box::pin(self.connect_to_member(endpoint, connecting)).await
            }
            Source::Server(endpoint) => connect(Endpoint::clone(endpoint)).await,
            #[cfg(feature = "sentinel")]
            Source::Master(sentinels) => Box::pin(sentinels.connect(connect)).await,
        }
    }

    /// Connects to one server, and checks that it can hold locks. All checks are sent at once, so they cost one round trip.
    async fn connect_to(
        &self,
        endpoint: &Endpoint,
        channel: &str,
        notifier: &Notifier,
        is_spare: bool,
    ) -> Result<Connected, Failure> {
        let report_round_trip = |time| {
            if !is_spare {
                self.report_round_trip(time, notifier);
            }
        };
        let liveness = Arc::new(Liveness::default());
        let mut config = endpoint::without_timeouts();
        if endpoint.pushes {
            let receiver = subscriber::pushes(notifier.clone(), Arc::clone(&liveness));
            config = config.set_push_sender(receiver);
        }
        // first, because the time that this takes says nothing about the network
        endpoint.prepare().await?;
        let begun = clock::now();
        let ((inner, peer), session) = endpoint.connect_with(config, Some(&liveness)).await?;
        // The further connections must reach the same server, and need no lookup of their own.
        let endpoint = &endpoint.pinned_to(&peer);
        // servers that others announce have no proxy of that kind, and the known ones speak only RESP2
        let suspected =
            self.is_in_url() && (!endpoint.pushes || self.info_failed.load(Ordering::Relaxed));
        let proxy = StrictProxy::new(suspected.then_some(endpoint));
        // more than one round trip, but callers need an estimate before they time out
        let connecting = clock::now().since(begun);
        if connecting >= CONNECT_TIMEOUT {
            report_round_trip(connecting);
        } else if connecting >= CONNECT_TIMEOUT * 2 / 5 {
            // A first call may time out during the checks below. After this report it tries again, instead of blaming the address.
            // Report only a quarter, so that a server that is slow while it loads its data doesn't lengthen the waits.
            report_round_trip(connecting / 4);
        }
        let [by_hash, script] = self.rights_requests(channel);
        let sent = clock::now();
        let by_hash = async {
            let reply = send(&inner, &by_hash).await;
            (reply, clock::now().since(sent))
        };
        let rights = future::join(by_hash, send(&inner, &script));
        let checks = future::join4(
            rights,
            self.is_master(&inner),
            Self::open_wait(endpoint),
            self.run_of(&inner, &proxy),
        );
        let subscribing = async {
            match (endpoint.subscribes, endpoint.pushes) {
                (false, _) => Ok(Subscriber::disabled()),
                (true, true) => subscriber::subscribe_on(&inner, channel).await,
                (true, false) => Ok(subscriber::subscribe_separately(
                    endpoint, channel, notifier, &liveness,
                )
                .await),
            }
        };
        let ((rights, is_master, wait, run), subscription) =
            future::join(checks, subscribing).await;
        let received = clock::now();
        let ((by_hash, round_trip), script) = rights;
        // if this process was paused meanwhile, only one of the two looks slow; with RESP2, connecting may need no reply
        let round_trip = if endpoint.pushes {
            round_trip.min(connecting)
        } else {
            round_trip
        };
        let (wait, subscription) = (wait?, subscription?);
        let mut rights = rights::evaluate(channel, by_hash, script)?;
        // not before the errors: a server that loads its data replies late, whatever the network
        report_round_trip(round_trip);
        if let Some((_, _, Some(refused))) = &wait {
            rights.add_missing("wait", refused, channel);
        }
        if let Ok(Run::Hidden(refusal)) = &run {
            rights.add_missing_info(refusal.as_deref(), channel);
        }
        if let Some(missing) = rights.missing {
            return Err(Failure::Rights(missing));
        }
        if self.source.must_be_master() && (rights.replica || !is_master?) {
            return Err(Failure::NoMaster);
        }
        let wait_connection = wait.as_ref().map(|(connection, ..)| connection.clone());
        let logins = wait.map(|(connection, session, _)| (connection, session));
        let logins = logins.into_iter().chain([(inner.clone(), session)]);
        let logins = keep_logins(logins.collect(), Arc::clone(&liveness));
        let mut connection = Connection::new(
            Arc::clone(&endpoint.address),
            Transport::Multiplexed(inner),
            wait_connection,
            Arc::clone(&liveness),
            subscription.active,
            round_trip,
            no_handoff_messages(rights.unpublished, subscription.refused),
        );
        (connection.proxy, connection.has_supplier) = (proxy, endpoint.has_supplier());
        connection.min_wait = endpoint.min_wait;
        connection.endpoint = Some(Box::new(endpoint.clone()));
        connection.clock.set(rights.now.unwrap_or(0), received);
        #[cfg(feature = "quorum")]
        connection.clock.bound(rights.now.unwrap_or(0), sent);
        if let Run::Known(run, uptime) = run? {
            let started = connection.clock.now().saturating_sub(millis_up(uptime));
            connection.run = (run, started);
        }
        if rights.replica {
            let (health, text) = health_check::query_with_text(&connection).await.unzip();
            let health = health.unwrap_or_default();
            return Err(Failure::Replica(Box::new(health), text.map(Arc::from)));
        }
        Ok(Connected {
            connection,
            liveness,
            task: future::join(subscription.task, logins).map(drop).boxed(),
            peer,
        })
    }

    /// Whether the URL names this server, and not sentinels or a cluster.
    pub(crate) fn is_in_url(&self) -> bool {
        self.refresh.is_none() && !self.source.must_be_master()
    }

    /// Whether the server is a master, if it must be one. A user who may not call `ROLE` gets `true`; a replica then refuses writes.
    async fn is_master(&self, connection: &MultiplexedConnection) -> Result<bool, Failure> {
        if !self.source.must_be_master() {
            return Ok(true);
        }
        match send(connection, &redis::cmd("ROLE")).await {
            Ok(reply) => Ok(reply::sequence(&reply)
                .and_then(|reply| reply::text(reply.first()?))
                .is_none_or(|role| role == "master")),
            Err(error) if server_error::is_withheld(&error) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    async fn run_of(
        &self,
        connection: &MultiplexedConnection,
        proxy: &StrictProxy,
    ) -> Result<Run, Failure> {
        if !self.is_node {
            return Ok(Run::NotNeeded);
        }
        if proxy.find().await.ok_or_else(|| self.source.no_reply())? {
            return Ok(Run::Hidden(None));
        }
        match send(connection, &redis::cmd("INFO")).await {
            Ok(text) => {
                let text = String::from_redis_value(text).unwrap_or_default();
                let run = info::run(&text);
                Ok(run.map_or(Run::Hidden(None), |(run, uptime)| Run::Known(run, uptime)))
            }
            Err(error) if server_error::is_withheld(&error) => {
                Ok(Run::Hidden(server_error::message(&error)))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Opens the connection for `WAIT` if one is needed. Returns the server's message with it if `WAIT` is refused.
    async fn open_wait(
        endpoint: &Endpoint,
    ) -> Result<Option<(MultiplexedConnection, Session, Option<String>)>, Failure> {
        if !endpoint.confirms_replicas {
            return Ok(None);
        }
        let (connection, session) = endpoint.connect().await?;
        // for 0 replicas; a replica refuses this too, but with an error that isn't about rights
        let reply = send(&connection, redis::cmd("WAIT").arg(0).arg(1)).await;
        let refused = reply.err().filter(server_error::is_withheld);
        let refused = refused.and_then(|error| server_error::message(&error));
        Ok(Some((connection, session, refused)))
    }
}

/// Logs these connections in again whenever there are other credentials.
async fn keep_logins(logins: Vec<(MultiplexedConnection, Session)>, liveness: Arc<Liveness>) {
    let each = logins.into_iter();
    future::join_all(each.map(|(connection, session)| session.keep(connection, &liveness))).await;
}

/// The findings that waiters depend on heartbeats.
fn no_handoff_messages(unpublished: Option<String>, refused: Option<Refused>) -> Vec<Finding> {
    let (mut rights, mut findings) = (Vec::from_iter(unpublished), Vec::new());
    match refused {
        Some(Refused::Right(right)) => rights.push(right),
        Some(Refused::Command) => findings.push(Finding::other(
            "SUBSCRIBE doesn't work, so waiters are delayed by up to one heartbeat (500 ms by \
             default); if your proxy doesn't support it, as with twemproxy, add subscribe=no to \
             the URL",
        )),
        None => {}
    }
    rights.dedup();
    findings.extend((!rights.is_empty()).then_some(Finding::NoHandoffMessages { rights }));
    findings
}

async fn send(connection: &MultiplexedConnection, command: &Cmd) -> Result<Value, RedisError> {
    let reply = connection.clone().send_packed_command(command).await;
    reply.and_then(Value::extract_error)
}
