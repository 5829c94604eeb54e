//! The connection that receives handoff messages. Without it, heartbeats find the handoffs.
//!
//! Behind a pooler in transaction mode, `LISTEN` succeeds and no message ever arrives. So the listener first has a test message sent to a
//! channel of its own, over another connection.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Notify, watch};

use super::connect::{Connector, Purpose};
use super::connection::Connection;
use super::pool::{IDLE_CHECKS, Pool};
use super::value::{Row, Value, id};
use crate::backend::{Handoff, Notifier};
use crate::error::BackendError;
use crate::health::Finding;
use crate::os::backoff::Backoff;
use crate::os::clock;
use crate::token::{FencingToken, OwnerToken};

/// It calls a function, so that the server answers it, and not the query cache of a pooler.
const PING: &str = "SELECT now()";
/// How long a statement may take.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the test message may take before the listener asks for it.
const TEST: Duration = Duration::from_millis(300);
/// The pause after a test message was lost.
const NEXT_TEST: Duration = Duration::from_mins(10);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
const LOST: &str =
    "a test notification didn't arrive, which is typical of a pooler in transaction mode";
/// After this many failures in a row, the listener counts as not working.
const MOST_FAILURES: u32 = 5;

/// The name of a manager's channel on the server. PostgreSQL allows 63 bytes.
pub(super) fn channel(name: &str) -> String {
    let id = id(name);
    format!("lockruntime_{}", const_hex::encode(id.split_at(16).0))
}

/// Where the listener connects to.
pub(super) enum Route {
    Nowhere,
    LikeRequests,
    Direct(Box<Connector>),
}

pub(super) struct Listener {
    route: Route,
    /// Whether messages arrive, or why not. `None` until that is known.
    verdict: watch::Sender<Option<Result<(), String>>>,
    /// A ticket has joined a queue, so a handoff message may be missed while nobody listens.
    has_queued: AtomicBool,
    /// How often it has begun to listen.
    starts: AtomicU64,
    notifier: OnceLock<Notifier>,
}

impl Listener {
    pub(super) fn new(route: Route) -> Self {
        Self {
            route,
            verdict: watch::Sender::default(),
            has_queued: AtomicBool::new(false),
            starts: AtomicU64::new(0),
            notifier: OnceLock::new(),
        }
    }

    pub(super) fn is_wanted(&self) -> bool {
        !matches!(self.route, Route::Nowhere)
    }

    pub(super) fn starts(&self) -> u64 {
        self.starts.load(Ordering::Relaxed)
    }

    /// Notes that a ticket has joined a queue. `starts` is what [`starts`](Self::starts) returned before the ticket's request.
    pub(super) fn queued(&self, ticket: OwnerToken, number: u64, starts: u64) {
        self.has_queued.store(true, Ordering::Relaxed);
        // If listening began during the request, the ticket's handoff message may be lost, and `reconnected` came before the manager knew
        // the ticket. A handoff with the token 0 makes the ticket ask the storage again.
        if let Some(notifier) = self.notifier.get().filter(|_| starts != self.starts()) {
            notifier.handoff(Handoff::new(ticket, number, FencingToken::new(0)));
        }
    }

    /// What is wrong with handoff messages. Waits for the first test.
    pub(super) async fn finding(&self) -> Option<Finding> {
        if self.is_wanted() {
            let mut verdict = self.verdict.subscribe();
            let known = async { verdict.wait_for(Option::is_some).await.is_ok() };
            clock::within(STATEMENT_TIMEOUT * 3, known).await;
        }
        match &*self.verdict.borrow() {
            None if self.is_wanted() => Some(Finding::not_checked(
                "LISTEN",
                "the listening connection isn't open yet",
            )),
            Some(Err(reason)) => Some(finding(reason)),
            None | Some(Ok(())) => None,
        }
    }

    /// Listens, forever.
    pub(super) async fn run(&self, pool: &Pool, channel: &str, notifier: &Notifier) {
        let connector = match &self.route {
            Route::Nowhere => return,
            Route::LikeRequests => pool.connector(),
            Route::Direct(connector) => connector,
        };
        let (notifier, mut failures) = (self.notifier.get_or_init(|| notifier.clone()), 0);
        loop {
            pool.up().await;
            match Ear::open(connector, pool, channel, notifier).await {
                Ok(Some(ear)) => {
                    failures = 0;
                    self.starts.fetch_add(1, Ordering::Relaxed);
                    self.verdict.send_replace(Some(Ok(())));
                    if self.has_queued.load(Ordering::Relaxed) {
                        notifier.reconnected();
                    }
                    // the next connection shows whether an error lasts
                    drop(ear.stay(connector, pool).await);
                }
                Ok(None) if self.starts() == 0 && connector.has_one_host() => {
                    self.fails(pool, notifier, LOST);
                    clock::sleep(NEXT_TEST).await;
                }
                // during a failover, this may have been the old primary
                Ok(None) => {
                    if let Route::Direct(own) = &self.route {
                        own.prefer_next_host();
                    }
                    failures += 1;
                    if failures >= MOST_FAILURES {
                        self.fails(pool, notifier, LOST);
                        clock::within(NEXT_TEST, pool.next_loss()).await;
                    }
                }
                // a server that is down is no problem of the listener
                Err(_) if pool.row(PING, Vec::new()).await.is_err() => {}
                Err(error) => {
                    failures += 1;
                    if failures >= MOST_FAILURES {
                        self.fails(pool, notifier, &error.to_string());
                    }
                }
            }
            clock::sleep(PAUSES.after(failures)).await;
        }
    }

    /// Says so once, until messages arrive again.
    fn fails(&self, pool: &Pool, notifier: &Notifier, reason: &str) {
        if !matches!(
            self.verdict.send_replace(Some(Err(reason.to_owned()))),
            Some(Err(_))
        ) {
            notifier.found(pool.connector().name(), &finding(reason));
        }
    }
}

fn finding(reason: &str) -> Finding {
    Finding::other(format!(
        "LISTEN doesn't work ({reason}), so waiters are delayed by up to one heartbeat (500 ms by \
         default); add the server's direct address to the URL with listen=host:5432, or accept \
         the delay with listen=no"
    ))
}

/// One connection of the listener.
struct Ear {
    connection: Connection,
    test_channel: String,
    test_arrived: Arc<Notify>,
}

impl Ear {
    /// Listens to the channel. `None` if the test message was lost.
    async fn open(
        connector: &Connector,
        pool: &Pool,
        channel: &str,
        notifier: &Notifier,
    ) -> Result<Option<Self>, BackendError> {
        let mut ear = Self {
            connection: connector.connect(Purpose::Other).await?,
            test_channel: format!("{channel}_test"),
            test_arrived: Arc::default(),
        };
        let (arrived, notifier) = (Arc::clone(&ear.test_arrived), notifier.clone());
        ear.connection
            .on_message(move |message| match handoff(message.payload()) {
                Some(handoff) => notifier.handoff(handoff),
                None => arrived.notify_one(),
            });
        // both names consist of letters, digits and `_`
        ear.run(&format!("LISTEN {}", ear.test_channel)).await?;
        ear.send_test(pool).await?;
        if !ear.hears_test().await? {
            return Ok(None);
        }
        // only now, because a pooler would pass handoff messages to its other clients
        ear.run(&format!("LISTEN {channel}")).await?;
        Ok(Some(ear))
    }

    async fn run(&mut self, sql: &str) -> Result<(), BackendError> {
        let done = clock::within(STATEMENT_TIMEOUT, self.connection.script(sql)).await;
        Ok(done.ok_or_else(|| self.connection.silence(STATEMENT_TIMEOUT))??)
    }

    fn send_test<'a>(
        &self,
        pool: &'a Pool,
    ) -> impl Future<Output = Result<Row, BackendError>> + use<'a> {
        pool.row(
            "SELECT pg_notify($1, '')",
            vec![Value::text(&self.test_channel)],
        )
    }

    async fn hears_test(&mut self) -> Result<bool, BackendError> {
        let arrived = Arc::clone(&self.test_arrived);
        if self
            .connection
            .idle(clock::within(TEST, arrived.notified()))
            .await?
            .is_some()
        {
            return Ok(true);
        }
        // however slow it is, a server delivers the messages of earlier commits before its next reply
        self.run(PING).await?;
        Ok(arrived.notified().now_or_never().is_some())
    }

    /// Receives messages until the connection is of no more use.
    async fn stay(mut self, connector: &Connector, pool: &Pool) -> Result<(), BackendError> {
        let mut loss = Box::pin(pool.next_loss());
        while connector.is_current(&self.connection) {
            if self
                .connection
                .idle(clock::within(IDLE_CHECKS, &mut loss))
                .await?
                .is_none()
            {
                self.run(PING).await?;
                continue;
            }
            // what has broken another connection may have broken this one, or the requests may go to a new primary now
            self.connection.idle(pool.up()).await?;
            loss = Box::pin(pool.next_loss());
            let sent = self.send_test(pool);
            if self.connection.idle(sent).await?.is_ok() && !self.hears_test().await? {
                break;
            }
        }
        Ok(())
    }
}

/// Reads `ticket number`. The handoff has no token (invariant 4).
fn handoff(message: &str) -> Option<Handoff> {
    let mut words = message.split(' ');
    let (ticket, number) = (
        OwnerToken::parse(words.next()?)?,
        words.next()?.parse().ok()?,
    );
    Some(Handoff::new(ticket, number, FencingToken::new(0)))
}
