//! Runs a server, and shuts it down together with the locks.
//!
//! ```text
//!          signal            drained, or a quarter            no work is left,
//!                            of the budget                    or the budget is over
//! serving -------> draining ----------------------> shutdown ----------------------> returned
//!         axum gets `stop`                                   actix-web gets `stop`
//! ```
//!
//! 1. Calls get their locks during the drain. It is limited, because a long queue would otherwise
//!    start payments until the deadline cuts one off.
//! 2. During the shutdown, started handlers get their later locks, and others can't start. See
//!    `call/run_to_end.rs`.
//! 3. actix-web stops last, because a worker without connections exits and drops the handlers
//!    whose clients have disconnected. Its `RunToEnd` says so, and tracks its requests. Any other
//!    server has drained when it returns, but beside actix-web its `RunToEnd` tracks requests too.
//! 4. The server is polled until it returns, because dropping it stops actix-web's workers too.
//! 5. The stages advance even if the server is always ready. Such a server uses up the task's
//!    cooperative budget, after which tokio's channels stay pending, so ours are `unconstrained`.
//!
//! The future can be dropped at any point, because [`Serving`] then starts a shutdown that is due,
//! and the watchdog's thread finishes it.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, join, maybe_done, select};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use super::LockManager;
#[cfg(doc)]
use crate::error::LockError;
use crate::os::clock::{self, Moment};
use crate::telemetry;
use crate::watchdog::Watchdog;

impl LockManager {
    /// Runs a server until `signal` completes, then shuts it and this manager down within `budget`.
    ///
    /// Call it on the manager of your `web::RunToEnd` layer, and pass `stop` to the server:
    ///
    #[cfg_attr(feature = "axum", doc = "```no_run")]
    #[cfg_attr(not(feature = "axum"), doc = "```ignore")]
    /// use lockruntime::web::{RunToEnd, shutdown_signal};
    ///
    /// # async fn run(routes: axum::Router) -> Result<(), Box<dyn std::error::Error>> {
    /// let locks = lockruntime::LockManager::from_env()?;
    /// let app = routes.layer(RunToEnd::new(locks.clone()));
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    /// // This must be below your supervisor's limit, which is 10 s by default in Docker.
    /// let budget = std::time::Duration::from_secs(20);
    /// let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    /// locks.serve(shutdown_signal(), budget, server).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// For actix-web, pass `|stop| server.shutdown_signal(stop).run()`. A
    /// [worker](crate::guide::background#running-it) passes its job, leader or consumer, while a
    /// [task queue](crate::guide::background#a-task-queue) has to stop before the locks.
    ///
    /// 1. At the signal, [`is_shutting_down`](Self::is_shutting_down) becomes true. Requests still
    ///    get their locks.
    /// 2. When the requests from before the signal have finished, or after a quarter of the budget,
    ///    [`shutdown`](Self::shutdown) starts with the remaining time. A handler that has acquired
    ///    a lock gets its later ones. Others get [`LockError::ShuttingDown`], also from `within`.
    /// 3. `serve` returns when the server and all started work have finished. If the budget runs
    ///    out first, it logs a warning, drops the server and returns `Ok(())`. It never exits the
    ///    process.
    ///
    /// The [guide](crate::guide::cancellation#shutting-down-a-service) explains how to choose a
    /// budget. Without `RunToEnd`, this waits for your server, and for each function that holds a
    /// lock. If you clean up afterwards, put a timeout around that, because sqlx's `db.close()`,
    /// for example, waits for a handler that hangs.
    ///
    /// If the server returns or panics before the signal, the locks shut down first, and `serve`
    /// then does the same. A call of `shutdown` elsewhere also stops the server, but skips the
    /// drain, and the shorter budget applies. A manager only shuts down once, so a later `serve`
    /// logs a warning, and stops its server at once.
    ///
    /// If you pass your own signal, wait for SIGTERM as well as Ctrl-C, because
    /// `tokio::signal::ctrl_c` doesn't catch it. A second signal doesn't shorten the budget, except
    /// on Windows, where it ends the process.
    ///
    /// # What a shutdown doesn't protect
    ///
    /// A shutdown waits for started handlers, and for any function that holds a lease. Other code
    /// needs your help:
    ///
    /// - An endless response, or a request that is never fully sent, uses the whole budget. End it
    ///   at `shutdown_requested`.
    /// - A spawned task, a streamed body or a WebSocket isn't part of its handler. After the drain,
    ///   it only gets locks inside a locked function that is still running, or in that function's
    ///   `scope`. So put steps that belong together into one locked function, and spawn that with
    ///   `tokio::spawn(locks.scope(book(id)))`.
    /// - A loop that isn't ours, such as a bot's or a task queue's, must [stop before the locks
    ///   do](crate::guide::background#running-it), or the work that it takes fails with
    ///   `ShuttingDown`.
    /// - Code that holds a guard or blocks its thread can't be cancelled, and tokio waits for
    ///   `spawn_blocking` before it exits. Outside a started handler, code that only holds a guard
    ///   also gets no further locks. So check `is_shutting_down`, and finish early.
    /// - A call with `within` holds no lease, so the process can exit during one, which rolls it
    ///   back. To make the shutdown wait, call it in a handler or a job, or inside `run_to_end`.
    ///   Give it a `wait`, because a shutdown can't interrupt it while it waits for its key.
    /// - Each lock [behind `IdempotencyKeys`](crate::guide::idempotency#during-a-shutdown) needs a
    ///   `wait` too.
    ///
    /// # With actix-web
    ///
    /// Once actix-web is told to stop, each worker exits as soon as it has no clients. That drops
    /// the handlers whose clients have disconnected, and breaks the pooled database connections
    /// that the worker has opened. So `serve` only stops actix-web after the started handlers have
    /// finished. A request that asks for its first lock after the drain gets a 503, unless its
    /// database connection breaks first.
    ///
    /// **Spawn actix-web's server if it shares your future with other work.** Dropping that server
    /// stops its workers in the middle of their handlers, and `select!`, `try_join!` or a panic in
    /// a `join!` drop it. There is only one `stop`, so stop a second server with
    /// [`shutdown_requested`](Self::shutdown_requested), as `examples/recipes/two_servers.md` does.
    ///
    /// # With a second manager
    ///
    /// `serve` waits for a second manager's handlers, but not for its releases. So call its
    /// `shutdown` after `serve`, even if you only use it for `within`, and keep the sum of both
    /// budgets below your supervisor's limit. Give each of its calls a `wait`, because the shutdown
    /// can't interrupt those. Its locks also get less protection:
    ///
    /// * Holding one doesn't always keep a handler running. If its client has disconnected, `serve`
    ///   drops the handler near the end of the budget, unless its first lock came from the second
    ///   manager, or it is running one of that manager's `once` functions.
    /// * Its `shutdown` can return before a handler has committed if the client is still connected,
    ///   or if the handler calls `run_to_end` itself. So give `serve` a budget that covers the
    ///   whole handler.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future drops the server. After the signal, the locks still shut down.
    ///
    /// # Errors
    ///
    /// The server's error.
    pub async fn serve<S, E>(
        &self,
        signal: impl Future,
        budget: Duration,
        server: impl FnOnce(ServeStop) -> S,
    ) -> Result<(), E>
    where
        S: IntoFuture<Output = Result<(), E>>,
    {
        let watchdog = self.watchdog();
        if watchdog.is_shutting_down() {
            telemetry::advise(
                "`serve` was called on a lock manager that has already shut down, so its server \
                 stops at once; build a new manager for each server that you start later",
            );
        }
        let drain = watchdog.drain();
        let mut serving = Serving::new(watchdog);
        let in_flight = drain.track();
        let (stop, stopped) = oneshot::channel();
        let server = server(ServeStop(stopped)).into_future();
        // A panic has to wait for the shutdown, or it would end `main` during other tasks' work.
        let mut server = pin!(maybe_done(AssertUnwindSafe(server).catch_unwind()));

        // The signal comes first, because its first poll installs the handler for SIGTERM.
        let signal = pin!(signal.map(drop));
        let requested = pin!(drain.wait_for_start());
        select(select(signal, requested), server.as_mut()).await;
        let start = clock::now();
        let deadline = start + budget;
        serving.deadline = Some(deadline);
        drain.start();

        // actix-web builds its middleware in its first poll, which an early signal has skipped.
        server.as_mut().now_or_never();
        let stops_last = drain.stops_server_last();
        let in_flight = in_flight.filter(|_| !stops_last);
        let late_stop = stops_last.then_some(stop);
        let finish_server = async {
            let _in_flight = in_flight;
            run_until(watchdog, deadline, server.as_mut()).await
        };
        let finish_locks = async {
            run_until(watchdog, start + budget / 4, drain.wait_until_empty()).await;
            watchdog.shutdown(deadline.since(clock::now())).await;
            drop(late_stop);
            !watchdog.has_stopped_functions()
        };
        let finish_locks = unconstrained(finish_locks);
        let (has_server_finished, has_work_finished) = join(finish_server, finish_locks).await;
        if !has_work_finished {
            telemetry::advise(&format!(
                "the shutdown budget of {budget:?} ran out before all locked work had finished \
                 and released its locks; check the backend, shorten the work, or raise the budget"
            ));
        } else if !has_server_finished {
            telemetry::advise(&format!(
                "the shutdown budget of {budget:?} ran out before the server had stopped; pass \
                 `stop` to the server, and end long responses at `shutdown_requested`"
            ));
        }
        if let Some(loss) = self.describe_unconfirmed_releases(budget) {
            telemetry::advise(&format!(
                "the backend hasn't confirmed all releases of this shutdown: {loss}"
            ));
        }
        match server.take_output() {
            Some(Ok(result)) => result,
            Some(Err(panic)) => resume_unwind(panic),
            None => Ok(()),
        }
    }

    /// Completes at the signal of [`serve`](Self::serve), or when [`shutdown`](Self::shutdown)
    /// starts. If that has already happened, it completes immediately.
    ///
    /// Use it to end a wait, such as for a timer or the next message. Don't race it against a
    /// locked call, because that cancels the function midway. The guide to
    /// [consumers](crate::guide::background#the-loop) leads to an example.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub fn shutdown_requested(&self) -> impl Future<Output = ()> + Send + use<> {
        let watchdog = self.watchdog().clone();
        async move { watchdog.drain().wait_for_start().await }
    }
}

/// The future that [`LockManager::serve`] passes to a server. It completes when the server should
/// stop accepting work, and stays complete, so a loop can await `&mut stop` repeatedly.
#[derive(Debug)]
#[must_use = "pass it to the server, or await it"]
pub struct ServeStop(oneshot::Receiver<()>);

impl Future for ServeStop {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.0.is_terminated() {
            return Poll::Ready(());
        }
        // `serve` stops the server by dropping the sender.
        self.0.poll_unpin(context).map(drop)
    }
}

/// Registers a call of `serve` with its manager, and cleans up if that call is dropped.
struct Serving<'a> {
    watchdog: &'a Watchdog,
    /// The end of the budget, from the signal on.
    deadline: Option<Moment>,
}

impl<'a> Serving<'a> {
    fn new(watchdog: &'a Watchdog) -> Self {
        watchdog.drain().add_server();
        Self {
            watchdog,
            deadline: None,
        }
    }
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        match self.deadline {
            None => self.watchdog.drain().remove_server(),
            Some(deadline) => {
                // The first poll hands the shutdown to the thread. Repeating one changes nothing.
                let remaining = deadline.since(clock::now());
                self.watchdog.shutdown(remaining).now_or_never();
            }
        }
    }
}

/// Returns whether the future has finished in time. It needs no timer of the caller's runtime.
async fn run_until(watchdog: &Watchdog, deadline: Moment, future: impl Future) -> bool {
    let timeout = unconstrained(watchdog.sleep(deadline.since(clock::now())));
    matches!(select(pin!(future), pin!(timeout)).await, Either::Left(_))
}
