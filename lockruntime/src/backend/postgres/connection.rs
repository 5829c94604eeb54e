//! One open connection. It has no task: whoever uses it also drives it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Notification};

use super::failure::{Failure, Peer};
use super::lineage::{self, Lineage};
use super::login_id;
use super::prepared::Prepared;
use super::value::{Row, Value, odd};
use crate::error::{BackendError, BackendErrorKind};
use crate::os::clock;

/// A condition for each statement that commits durably. It is always true. Only a warning says that the wait for a replica was
/// cancelled, and the role's `client_min_messages` could hide that.
macro_rules! show_warnings {
    () => {
        "set_config('client_min_messages', 'warning', true) <> ''"
    };
}
pub(super) use show_warnings;

pub(super) struct Connection {
    /// Before the driver, which only says goodbye to the server when the client is gone.
    client: Client,
    driver: Driver,
    /// `None` unless the connection is known to have no pooler.
    prepared: Option<Prepared>,
    pub(super) peer: Peer,
    /// The user that the application's credentials named for it.
    pub(super) user: Option<String>,
    /// Only known if the URL has several hosts, and the server tells it.
    pub(super) lineage: Option<Lineage>,
}

/// Reads and writes the socket.
struct Driver {
    messages: BoxStream<'static, Result<AsyncMessage, tokio_postgres::Error>>,
    on_message: Box<dyn FnMut(&Notification) + Send>,
    ended: bool,
    /// Somebody has cancelled the latest commit's wait for its replica. The server then only warns, and replies as usual.
    is_unconfirmed: bool,
}

impl Driver {
    /// Ready when the connection has ended.
    fn poll(&mut self, peer: &Peer, context: &mut Context<'_>) -> Poll<Failure> {
        while !self.ended {
            match std::task::ready!(self.messages.poll_next_unpin(context)) {
                Some(Ok(AsyncMessage::Notification(message))) => (self.on_message)(&message),
                Some(Ok(AsyncMessage::Notice(notice))) => {
                    self.is_unconfirmed |= notice.routine() == Some("SyncRepWaitForLSN");
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => {
                    self.ended = true;
                    let error = peer.failure(&error).error;
                    return Poll::Ready(Failure {
                        error,
                        in_doubt: true,
                    });
                }
                None => self.ended = true,
            }
        }
        let error = peer.error(BackendErrorKind::Unreachable, "the connection was closed");
        Poll::Ready(Failure {
            error,
            in_doubt: true,
        })
    }
}

impl Drop for Driver {
    /// Says goodbye if that needs no waiting. Servers and poolers log a connection that ends without it.
    fn drop(&mut self) {
        if !self.ended {
            drop(self.messages.next().now_or_never());
        }
    }
}

impl Connection {
    pub(super) fn new<S, T>(
        (client, mut driver): (Client, tokio_postgres::Connection<S, T>),
        peer: Peer,
    ) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let driver = Driver {
            messages: stream::poll_fn(move |context| driver.poll_message(context)).boxed(),
            on_message: Box::new(|_| {}),
            ended: false,
            is_unconfirmed: false,
        };
        Self {
            client,
            driver,
            prepared: None,
            peer,
            user: None,
            lineage: None,
        }
    }

    /// Sets what happens with the messages of `NOTIFY`.
    pub(super) fn on_message(&mut self, receive: impl FnMut(&Notification) + Send + 'static) {
        self.driver.on_message = Box::new(receive);
    }

    /// Waits for something else. Fails if the connection ends first.
    pub(super) async fn idle<F: Future>(&mut self, until: F) -> Result<F::Output, Failure> {
        drive(&mut self.driver, &self.peer, until).await
    }

    /// Allows prepared statements if the login has named this server process. A pooler makes up an
    /// id, because it has no process for the client yet.
    pub(super) fn compare_process(&mut self, id: i32) {
        self.prepared = (login_id::read(&self.client) == Some(id)).then(Prepared::default);
    }

    pub(super) fn may_have_pooler(&self) -> bool {
        self.prepared.is_none()
    }

    /// Runs one statement in one round trip, and returns after its commit. With `names_work`, the
    /// statement is worth preparing.
    pub(super) async fn send(
        &mut self,
        sql: &str,
        arguments: &[(&(dyn ToSql + Sync), Type)],
        names_work: Option<&AtomicBool>,
    ) -> Result<Vec<Row>, Failure> {
        self.driver.is_unconfirmed = false;
        let request = async {
            match (&mut self.prepared, names_work) {
                (Some(prepared), Some(names_work)) if names_work.load(Ordering::Relaxed) => {
                    // Boxed, because most statements would carry its size for nothing.
                    Box::pin(prepared.query(&self.client, sql, arguments, names_work)).await
                }
                _ => self.client.query_typed(sql, arguments).await,
            }
        };
        match drive(&mut self.driver, &self.peer, request).await? {
            Ok(_) if self.driver.is_unconfirmed => Err(Failure {
                error: self.peer.error(
                    BackendErrorKind::NotReady,
                    "a commit was cancelled while it was waiting for the synchronous replica; \
                     check that replica",
                ),
                in_doubt: true,
            }),
            Ok(rows) => Ok(rows.into_iter().map(Row).collect()),
            Err(error) => Err(self.peer.failure(&error)),
        }
    }

    pub(super) async fn query(&mut self, sql: &str, values: &[Value]) -> Result<Vec<Row>, Failure> {
        let arguments: Vec<_> = (values.iter())
            .map(|value| (value as &(dyn ToSql + Sync), value.types().0))
            .collect();
        self.send(sql, &arguments, None).await
    }

    /// Runs a statement that returns one row.
    pub(super) async fn row(
        &mut self,
        sql: &str,
        values: &[Value],
        limit: Duration,
    ) -> Result<Row, BackendError> {
        let rows = clock::within(limit, self.query(sql, values)).await;
        let mut rows = rows.ok_or_else(|| self.silence(limit))??;
        rows.pop().ok_or_else(|| odd("row"))
    }

    /// Only fails if the connection does (rule 4 of [`lineage`]).
    pub(super) async fn ask_lineage(
        &mut self,
        limit: Duration,
    ) -> Result<Option<Lineage>, BackendError> {
        match clock::within(limit, self.query(lineage::QUESTION, &[])).await {
            Some(Ok(rows)) => Ok(rows.last().and_then(Lineage::read)),
            // Providers reject these functions with all kinds of codes, so only a further statement
            // tells a refusal from a broken connection.
            Some(Err(_)) => self.row("SELECT now()", &[], limit).await.map(|_| None),
            None => Err(self.silence(limit)),
        }
    }

    /// Runs several statements.
    pub(super) async fn script(&mut self, sql: &str) -> Result<(), Failure> {
        let done = drive(&mut self.driver, &self.peer, self.client.batch_execute(sql)).await?;
        done.map_err(|error| self.peer.failure(&error))
    }

    pub(super) fn silence(&self, time: Duration) -> BackendError {
        let message = format!("no reply within {} ms", time.as_millis());
        self.peer.error(BackendErrorKind::Timeout, &message)
    }
}

async fn drive<F: Future>(
    driver: &mut Driver,
    peer: &Peer,
    future: F,
) -> Result<F::Output, Failure> {
    let mut future = pin!(future);
    poll_fn(|context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        let ended = driver.poll(peer, context);
        // the driver may have read the reply, or the server's reason for ending the connection
        match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => ended.map(Err),
        }
    })
    .await
}
