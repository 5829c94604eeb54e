//! Three instances of one job on one backend, in virtual time.

use std::mem::DropGuard;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use tokio::task::JoinHandle;

use super::super::keys::JobKeys;
use super::super::rule::Rule;
use super::super::schedule::Schedule;
use super::super::status::STATUS_PREFIX;
use super::super::worker::{Function, Job};
use super::super::{JobRun, JobStatus, unix_time};
use super::{MINUTE, SECOND, berlin, cron};
use crate::background::stop::{Owner, Stop};
use crate::key::{IntoKey, LockKey};
use crate::os::clock;
use crate::stored::FOREVER;
use crate::testing::TestLocks;

const KEY: &str = "job:report";

/// Three clocks, of which the outer ones are a minute apart.
pub(super) const SKEWED_CLOCKS: [fn() -> Duration; 3] = [
    || unix_time() - MINUTE / 2,
    unix_time,
    || unix_time() + MINUTE / 2,
];

/// One call of the job's function.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) started: Duration,
    pub(super) period: u64,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Running,
    Succeeded,
    Failed,
    Stopped,
    Dropped,
}

/// Says how long the call with this index takes, and whether it succeeds.
pub(super) type Behaviour = Arc<dyn Fn(usize) -> (Duration, bool) + Send + Sync>;

pub(super) struct Instance {
    pub(super) process: TestLocks,
    owner: Owner,
    task: JoinHandle<Result<(), String>>,
}

pub(super) struct World {
    /// A process that runs no job, and never fails.
    pub(super) operator: TestLocks,
    pub(super) instances: Vec<Instance>,
    pub(super) clocks: [fn() -> Duration; 3],
    pub(super) behaviour: Behaviour,
    calls: Arc<Mutex<Vec<Call>>>,
    has_overlapped: Arc<Mutex<bool>>,
}

impl World {
    /// Starts at this time in Berlin. Each call takes 5 s, and succeeds.
    pub(super) fn at(time: &str) -> Self {
        Self {
            operator: TestLocks::starting_at(SystemTime::UNIX_EPOCH + berlin(time)),
            instances: Vec::new(),
            clocks: [unix_time; 3],
            behaviour: Arc::new(|_| (SECOND * 5, true)),
            calls: Arc::default(),
            has_overlapped: Arc::default(),
        }
    }

    pub(super) fn behave(&mut self, length: Duration, succeeds: bool) {
        self.behaviour = Arc::new(move |_| (length, succeeds));
    }

    /// Starts three instances, 7 s apart.
    pub(super) async fn deploy(&mut self, schedule: &Schedule, max_attempts: Option<u32>) {
        for clock in self.clocks {
            self.start(schedule, max_attempts, clock);
            clock::sleep(SECOND * 7).await;
        }
    }

    pub(super) fn start(
        &mut self,
        schedule: &Schedule,
        max_attempts: Option<u32>,
        clock: fn() -> Duration,
    ) {
        let process = self.operator.another_process();
        let owner = Owner::default();
        let job = Job {
            locks: process.manager().clone(),
            keys: JobKeys::new(KEY.into_key()),
            rule: Rule::new(schedule.clone(), max_attempts),
            lease: None,
            limit: None,
            stop: Stop::new(process.manager().clone(), &owner),
            clock,
        };
        #[expect(clippy::disallowed_methods, reason = "the task stands for a process")]
        let task = tokio::spawn(job.run(self.function()));
        self.instances.push(Instance {
            process,
            owner,
            task,
        });
    }

    fn function(&self) -> Function {
        let calls = Arc::clone(&self.calls);
        let has_overlapped = Arc::clone(&self.has_overlapped);
        let behaviour = Arc::clone(&self.behaviour);
        Box::new(move |run: JobRun| {
            let mut all = calls.lock().unwrap();
            let is_running = all.last().is_some_and(|it| it.outcome == Outcome::Running);
            *has_overlapped.lock().unwrap() |= is_running;
            let index = all.len();
            all.push(Call {
                started: unix_time(),
                period: run.period(),
                outcome: Outcome::Running,
            });
            let (length, succeeds) = behaviour(index);
            let calls = Arc::clone(&calls);
            let mut outcome = DropGuard::new(Outcome::Dropped, move |outcome| {
                calls.lock().unwrap().get_mut(index).unwrap().outcome = outcome;
            });
            let call = async move {
                *outcome = match clock::within(length, run.stop_requested()).await {
                    Some(()) => Outcome::Stopped,
                    None if succeeds => Outcome::Succeeded,
                    None => Outcome::Failed,
                };
                if *outcome == Outcome::Failed {
                    return Err("no printer".to_owned());
                }
                Ok(())
            };
            call.boxed()
        })
    }

    pub(super) fn kill(&mut self, index: usize) {
        let instance = self.instances.remove(index);
        instance.process.cut();
        instance.task.abort();
    }

    pub(super) fn kill_all(&mut self) {
        while !self.instances.is_empty() {
            self.kill(0);
        }
    }

    pub(super) async fn shut_down(&mut self, index: usize) {
        let instance = self.instances.remove(index);
        instance.process.manager().shutdown(SECOND * 20).await;
        instance.task.await.unwrap().unwrap();
        drop(instance.owner);
    }

    pub(super) async fn request(&self) {
        self.operator.manager().run_job_now(KEY).await.unwrap();
    }

    pub(super) async fn status(&self) -> JobStatus {
        let status = self.operator.manager().job_status(KEY).await;
        status.unwrap().unwrap()
    }

    fn status_key() -> LockKey {
        LockKey::from_listed(&format!("{STATUS_PREFIX}{KEY}")).unwrap()
    }

    pub(super) async fn take_snapshot(&self) -> Arc<[u8]> {
        let entry = self
            .operator
            .manager()
            .read_entry(&Self::status_key())
            .await;
        entry.unwrap().unwrap().to_result().unwrap().text
    }

    /// Restarts the backend without its data, or with only the status of a snapshot.
    pub(super) async fn restart_backend(&self, snapshot: Option<&Arc<[u8]>>) {
        let locks = self.operator.manager();
        self.operator.forget_all();
        if let Some(snapshot) = snapshot {
            let key = Self::status_key();
            locks.restore_result(&key, snapshot, FOREVER).await.unwrap();
        }
        for instance in &self.instances {
            instance.process.heal();
        }
    }

    /// Ends all instances, and returns their calls, none of which has overlapped with another.
    pub(super) fn finish(mut self) -> Vec<Call> {
        self.kill_all();
        let calls = self.calls.lock().unwrap().clone();
        assert!(!*self.has_overlapped.lock().unwrap(), "{calls:?}");
        calls
    }

    /// Like `finish`, but returns each call's day and time in Berlin, as in `01T09:00`.
    pub(super) fn starts(self) -> Vec<String> {
        let calendar = cron("0 0 * * *");
        let show = |call: Call| calendar.format_time(call.started)[8..16].to_owned();
        self.finish().into_iter().map(show).collect()
    }
}
