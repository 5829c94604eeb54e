//! Receives handoff messages.
//!
//! With RESP3 the server pushes them on the connection that also carries requests. With RESP2 that isn't possible, so a second
//! connection subscribes. Without a subscription, locks still work: a waiter gets its lock with its next heartbeat.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{self, BoxFuture, Either, FutureExt};
use futures_util::stream::StreamExt;
use redis::aio::{MultiplexedConnection, PubSub, SendError};
use redis::{Msg, PushInfo, PushKind, RedisError, Value};

use super::endpoint::Endpoint;
use super::failure::Failure;
use super::liveness::Liveness;
use super::login::Session;
use crate::backend::redis::{reply, rights, server_error};
use crate::backend::{BackendErrorKind, Notifier};
use crate::os::backoff::Backoff;
use crate::os::clock;

/// How often a second connection is checked with `PING`, and how long the reply may take.
const CHECK: Duration = Duration::from_secs(5);
pub(super) const SILENCE: Duration = Duration::from_secs(1);
/// A lost message only costs a heartbeat, so a stall of the server must not end the subscription.
const LONGEST_PING: Duration = Duration::from_secs(10);
/// Pauses between attempts to subscribe, doubling.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LAST_PAUSE: Duration = Duration::from_secs(60);

/// Receives what the server pushes.
pub(super) fn pushes(
    notifier: Notifier,
    liveness: Arc<Liveness>,
) -> impl Fn(PushInfo) -> Result<(), SendError> + Send + Sync + 'static {
    move |push| {
        match (push.kind, push.data.as_slice()) {
            (PushKind::Disconnection, _) => liveness.close(),
            (PushKind::Message, [_, Value::BulkString(message)]) => receive(&notifier, message),
            _ => {}
        }
        Ok(())
    }
}

/// The subscription of a connection.
pub(super) struct Subscriber {
    /// Whether messages arrive at the moment.
    pub(super) active: Arc<AtomicBool>,
    pub(super) refused: Option<Refused>,
    /// Runs as long as the connection.
    pub(super) task: BoxFuture<'static, ()>,
}

/// Why there is no subscription.
#[derive(Clone)]
pub(super) enum Refused {
    /// The user lacks this right, as written in an ACL rule.
    Right(String),
    /// The server or a proxy doesn't know `SUBSCRIBE`, closes the connection at it, or doesn't reply.
    Command,
}

impl Subscriber {
    /// The URL disables subscriptions.
    pub(super) fn disabled() -> Self {
        Self {
            active: Arc::default(),
            refused: None,
            task: future::pending().boxed(),
        }
    }
}

/// Subscribes on the connection itself (RESP3).
pub(super) async fn subscribe_on(
    connection: &MultiplexedConnection,
    channel: &str,
) -> Result<Subscriber, RedisError> {
    let refused = refused(channel, connection.clone().subscribe(channel).await)?;
    Ok(Subscriber {
        active: Arc::new(AtomicBool::new(refused.is_none())),
        refused,
        task: future::pending().boxed(),
    })
}

/// The reason, if the server refused the subscription for good. Any other error is returned.
fn refused(
    channel: &str,
    subscribed: Result<(), RedisError>,
) -> Result<Option<Refused>, RedisError> {
    match subscribed {
        Ok(()) => Ok(None),
        Err(error) if server_error::kind_of(&error) == BackendErrorKind::Permission => {
            let right = rights::channel_right("+subscribe", channel, &error.to_string());
            Ok(Some(Refused::Right(right)))
        }
        Err(error) if server_error::is_withheld(&error) => Ok(Some(Refused::Command)),
        Err(error) => Err(error),
    }
}

/// Subscribes on a second connection (RESP2). If that fails, the next attempt begins after 1 s, then less often, up to once a minute.
///
/// A connection that may not subscribe stays open too: when it ends, the server may be gone.
///
/// RESP2 allows no `AUTH` after `SUBSCRIBE`. So with other credentials, a new connection subscribes before the old one is closed.
pub(super) async fn subscribe_separately(
    endpoint: &Endpoint,
    channel: &str,
    notifier: &Notifier,
    liveness: &Arc<Liveness>,
) -> Subscriber {
    let limit = endpoint.min_wait.raise_halfway(SILENCE);
    let first = clock::within(limit, open_second(endpoint, channel)).await;
    let first = first.and_then(Result::ok);
    let refused = first
        .as_ref()
        .map_or(Some(Refused::Command), |second| second.refused.clone());
    let active = Arc::new(AtomicBool::new(refused.is_none()));
    let (endpoint, channel) = (endpoint.clone(), channel.to_owned());
    let (notifier, liveness, is_active) =
        (notifier.clone(), Arc::clone(liveness), Arc::clone(&active));
    let task = async move {
        let mut second = match first {
            Some(first) => first,
            None => {
                clock::sleep(FIRST_PAUSE).await;
                keep_trying(&endpoint, &channel).await
            }
        };
        loop {
            let checked = second.refused.is_none();
            is_active.store(checked, Ordering::Relaxed);
            let each = |message: &Msg| receive(&notifier, message.get_payload_bytes());
            let listening = listen(
                second.connection,
                checked.then_some((CHECK, LONGEST_PING)),
                each,
            );
            let (session, endpoint, channel) = (second.session, &endpoint, &channel);
            let next = async move {
                session.outdated().await;
                keep_trying(endpoint, channel).await
            };
            second = match future::select(pin!(listening), pin!(next)).await {
                Either::Left(_) => break,
                Either::Right((next, _)) => next,
            };
        }
        // whatever ended this connection may have ended the other one too
        liveness.suspect();
    };
    Subscriber {
        active,
        refused,
        task: task.boxed(),
    }
}

/// The second connection of RESP2.
struct Second {
    connection: PubSub,
    session: Session,
    refused: Option<Refused>,
}

async fn keep_trying(endpoint: &Endpoint, channel: &str) -> Second {
    // the caller has made the first pause
    let mut pauses = Backoff::new(FIRST_PAUSE * 2, LAST_PAUSE);
    loop {
        if let Some(Ok(second)) = clock::within(CHECK, open_second(endpoint, channel)).await {
            return second;
        }
        clock::sleep(pauses.advance()).await;
    }
}

async fn open_second(endpoint: &Endpoint, channel: &str) -> Result<Second, Failure> {
    let (mut connection, session) = endpoint.listen().await?;
    let refused = refused(channel, connection.subscribe(channel).await)?;
    Ok(Second {
        connection,
        session,
        refused,
    })
}

/// Calls `each` for every message, until the connection ends. With `check`, also until it doesn't reply to a `PING`,
/// which it sends after the first time and awaits for the second.
pub(super) async fn listen(
    connection: PubSub,
    check: Option<(Duration, Duration)>,
    each: impl Fn(&Msg),
) {
    let (mut sink, mut messages) = connection.split();
    let receiving = async {
        while let Some(message) = messages.next().await {
            each(&message);
        }
    };
    let checking = async {
        loop {
            let (pause, limit) = check.unwrap_or((CHECK, SILENCE));
            clock::sleep(pause).await;
            match clock::within(limit, sink.ping::<Value>()).await {
                // an error from the server is a reply too
                Some(Ok(_)) => {}
                Some(Err(_)) | None if check.is_some() => return,
                Some(Err(_)) | None => future::pending().await,
            }
        }
    };
    let _ = future::select(pin!(receiving), pin!(checking)).await;
}

/// Passes a handoff on. Ignores any other message on the channel.
fn receive(notifier: &Notifier, message: &[u8]) {
    if let Some(handoff) = reply::handoff(message) {
        notifier.handoff(handoff);
    }
}
