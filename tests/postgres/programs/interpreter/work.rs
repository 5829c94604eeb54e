//! The steps of a locked function.

use std::future::pending;
use std::panic::resume_unwind;

use tokio::sync::Notify;

use super::{Interpreter, MEANT, Site};
use crate::actions::Action;
use crate::clients::Client;
use crate::program::{Call, End, Step};
use crate::trace::{Failure, Run};

/// The body of one call's function.
#[derive(Clone, Copy)]
pub(crate) struct Work<'a> {
    pub(super) interpreter: &'a Interpreter<'a>,
    pub(super) call: &'a Call,
    pub(super) number: usize,
    pub(super) site: Site,
    pub(super) drops: &'a Notify,
}

impl Work<'_> {
    /// Returns the number of the call.
    pub(crate) async fn run(self, tx: &mut dyn Client) -> Result<usize, Failure> {
        self.record(Run::Begun);
        let done = Box::pin(self.steps(tx)).await;
        self.record_return();
        match &done {
            Ok(()) => self.record(Run::Ok),
            Err(_) if !self.call.form.is_mute() => self.record(Run::Err),
            Err(Failure::Own) => self.record(Run::Ok),
            // as `expect` does, so that the caller rolls back
            Err(_) => resume_unwind(Box::new(MEANT)),
        }
        done.map(|()| self.number)
    }

    fn record_return(self) {
        let mut trace = self.interpreter.trace.borrow_mut();
        trace.calls[self.number].returned = trace.now();
    }

    fn record(self, run: Run) {
        self.interpreter
            .trace
            .borrow_mut()
            .record_run(self.number, run);
    }

    async fn steps(self, tx: &mut dyn Client) -> Result<(), Failure> {
        if self.call.end == End::DroppedAtOnce {
            // the trace can't say what becomes of an action that is dropped half-way
            return pending().await;
        }
        for step in &self.call.steps {
            self.interpreter.pass_point(self.site.actor).await;
            let ignores = matches!(
                step,
                Step::Fail {
                    ignores_error: true
                } | Step::Savepoint {
                    ignores_error: true,
                    ..
                } | Step::Call {
                    ignores_err: true,
                    ..
                }
            );
            match self.step(step, tx).await {
                Err(Failure::Own) if ignores => {}
                done => done?,
            }
        }
        self.interpreter.pass_point(self.site.actor).await;
        match self.call.end {
            End::Ok => Ok(()),
            End::Err => Err(Failure::Own),
            End::Panic => resume_unwind(Box::new(MEANT)),
            End::DroppedAtOnce | End::Dropped => {
                self.drops.notify_one();
                pending().await
            }
            End::DroppedAfterOk => {
                self.drops.notify_one();
                Ok(())
            }
        }
    }

    async fn step(self, step: &Step, tx: &mut dyn Client) -> Result<(), Failure> {
        let Self {
            interpreter, site, ..
        } = self;
        let action = match *step {
            Step::Write => Action::Write,
            Step::Deposit => {
                let balance = interpreter
                    .act(site, Action::ReadBalance(self.call.key), tx)
                    .await?;
                interpreter.pass_point(site.actor).await;
                Action::WriteBalance(self.call.key, balance + 1)
            }
            Step::UpdateWantedRow => Action::Update("wanted"),
            Step::Skew => {
                interpreter.act(site, Action::Read("right"), tx).await?;
                Action::Update("left")
            }
            Step::Fail { .. } => Action::Fail,
            Step::Savepoint { end, .. } => Action::Savepoint(end),
            Step::DropQuery { fails } => Action::DropQuery { fails },
            Step::EndTransaction {
                commits,
                begins_another,
            } => Action::EndTransaction {
                commits,
                begins_another,
            },
            Step::Call { ref call, .. } => {
                return match interpreter.call_in(site, call, tx).await {
                    Err(Failure::Panicked(message)) => resume_unwind(Box::new(message)),
                    called => called,
                };
            }
            Step::Hold => {
                interpreter.hold().await;
                return Ok(());
            }
        };
        // sqlx only sends a query at its first poll if the earlier ones are over
        if action.drops() {
            interpreter.act(site, Action::Ping, tx).await?;
        }
        interpreter.act(site, action, tx).await?;
        Ok(())
    }
}
