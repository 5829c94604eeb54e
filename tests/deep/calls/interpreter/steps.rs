//! Runs each kind of step.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{join_all, select_all, try_join_all};
use tokio::time::{sleep, timeout};

use super::{Done, Work, World, ms, name_key};
use crate::history::{Effect, NEVER, Outage, Place};
use crate::program::{Action, Fault, Handle, Step};
use crate::recorder::note;

impl World {
    pub(super) fn run_steps(self: &Arc<Self>, steps: Vec<Step>, place: Place) -> Work {
        let world = Arc::clone(self);
        Box::pin(async move {
            for step in steps {
                world.has_progressed.store(true, Relaxed);
                let done = world.run_step(step, place).await;
                world.has_progressed.store(true, Relaxed);
                done?;
            }
            Ok(())
        })
    }

    async fn run_step(self: &Arc<Self>, step: Step, place: Place) -> Done {
        let Step {
            id,
            action,
            children,
        } = step;
        let run = |steps| self.run_steps(steps, place);
        let run_each = |steps: Vec<Step>| steps.into_iter().map(move |step| run(vec![step]));
        match action {
            Action::Program => run_each(children).for_each(|task| drop(self.spawn(task))),
            Action::Task { manager, at } => {
                sleep(ms(at)).await;
                self.run_steps(children, Place { manager, ..place }).await?;
            }
            Action::Call(lock) => self.call(id, lock, children, place).await?,
            Action::Sleep(time) => sleep(ms(time)).await,
            Action::Fail => return Err(()),
            Action::Panic => std::panic::resume_unwind(Box::new(())),
            Action::Effect { taken_back } => run_effect(run(children), taken_back, place).await?,
            Action::Release => release_early(place).await,
            Action::Sequence => run(children).await?,
            Action::IgnoreError => run(children).await.unwrap_or(()),
            Action::RetryAfter(pause) => {
                if run(children.clone()).await.is_err() {
                    if pause > 0 {
                        sleep(ms(pause)).await;
                    }
                    run(children).await?;
                }
            }
            Action::Timeout(time) => timeout(ms(time), run(children)).await.map_err(drop)??,
            Action::Join => return join_all(run_each(children)).await.into_iter().collect(),
            Action::TryJoin => drop(try_join_all(run_each(children)).await?),
            Action::Select if children.is_empty() => {}
            Action::Select => select_all(run_each(children)).await.0?,
            Action::Spawn { scope, then } => self.run_task(children, scope, then, place).await?,
            Action::Manager(manager) => {
                self.run_steps(children, Place { manager, ..place }).await?
            }
            Action::RunToEnd { is_layer } => self.run_handler(children, is_layer, place).await?,
            Action::Backend { fault, lasts } => self.start_outage(place.manager, fault, lasts),
            Action::Forget(key) => {
                note(|history, now| history.forgotten.push((key, now)));
                self.processes[place.manager].forget(name_key(key));
            }
            Action::Shutdown { budget } => self.shut_down(budget, place).await,
            Action::Serve { signal, budget } => {
                self.serve(run(children), signal, budget, place).await
            }
        }
        Ok(())
    }

    async fn run_task(
        self: &Arc<Self>,
        steps: Vec<Step>,
        scope: bool,
        then: Handle,
        place: Place,
    ) -> Done {
        let inside = Place {
            caller: None,
            handler: None,
            part_of: place.part_of.filter(|_| scope),
            ..place
        };
        let mut work = self.run_steps(steps, inside);
        if scope {
            work = Box::pin(self.manager(place).scope(work));
        }
        let task = self.spawn(work);
        match then {
            Handle::Await => {}
            Handle::Detach => return Ok(()),
            Handle::AbortAfter(time) => {
                sleep(ms(time)).await;
                task.abort();
            }
        }
        task.await.map_err(drop)?
    }

    fn start_outage(&self, manager: usize, fault: Fault, lasts: u64) {
        note(|history, started| {
            history.outages.push(Outage {
                manager,
                fault,
                started,
                healed: NEVER,
            })
        });
        let process = self.processes[manager].clone();
        match fault {
            Fault::Slow(time) => process.slow_down(ms(time)),
            Fault::Cut => process.cut(),
            Fault::LoseReplies => process.lose_replies(),
            Fault::LoseHandoffs => process.lose_handoffs(),
        }
        self.spawn(Box::pin(async move {
            sleep(ms(lasts)).await;
            // This ends all of the manager's faults.
            process.heal();
            note(|history, now| {
                for outage in &mut history.outages {
                    if outage.manager == manager {
                        outage.healed = outage.healed.min(now);
                    }
                }
            });
            Ok(())
        }));
    }
}

async fn run_effect(work: Work, is_taken_back: bool, place: Place) -> Done {
    let effect = lockruntime::start_effect();
    let index = note(|history, started| {
        history.effects.push(Effect {
            place,
            started,
            taken_back: NEVER,
        });
        history.effects.len() - 1
    });
    work.await?;
    if is_taken_back {
        effect.did_not_happen();
        note(|history, now| history.effects[index].taken_back = now);
    }
    Ok(())
}

async fn release_early(place: Place) {
    let Some(caller) = place.caller else {
        return;
    };
    note(|history, now| {
        let call = &mut history.calls[caller];
        // With `once`, an early release does nothing.
        if call.lock.once.is_none() {
            call.released = call.released.min(now);
        }
    });
    drop(lockruntime::current().unwrap().release().await);
}
