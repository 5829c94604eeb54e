//! A process that acquires locks on command, and can be killed. It reads instructions from standard input and writes reports to standard output,
//! as one line of JSON each; see `tests::process`.

use std::collections::HashMap;
use std::future::pending;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::join_all;
use lockruntime::{LockError, LockManager, distributed_lock};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use tests::history::What;
use tests::process::{Api, Body, Call, Instruction, Report, Schedule, Setup};
use tests::register::Witness;
use tests::timing;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

#[tokio::main]
async fn main() {
    let setup = std::env::args()
        .nth(1)
        .expect("the first argument is the setup, as tests::process::Holder writes it");
    let setup: Setup = serde_json::from_str(&setup)
        .expect("the setup is JSON, as tests::process::Holder writes it");
    let manager = tests::server::named_builder(&setup.url)
        .lease(setup.lease)
        // without it, a first call gives up if connecting takes a second
        .wait(timing::timeout() * 10)
        .heartbeat(setup.heartbeat)
        .presence_timeout(setup.presence)
        .claim_timeout(setup.presence)
        .build()
        .expect("the URL is the kit's");
    manager.install().expect("it is the first of this process");
    let shared = Arc::new(Shared {
        witness: Witness::connect(&setup.register).await,
        manager,
    });
    let mut running: HashMap<String, Running> = HashMap::new();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    report(&Report::Ready);
    // the tests have ended if standard input ends
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line).expect("an order, as tests::process::Holder writes it") {
            Instruction::Connect => {
                let is_connected = async || shared.manager.health().await.is_ok();
                timing::until_async("it connects", is_connected).await;
                report(&Report::Connected);
            }
            Instruction::Call(call) => {
                let (finish, finished) = watch::channel(false);
                let name = call.name.clone();
                let shared = Arc::clone(&shared);
                let task = tokio::spawn(async move {
                    let error = shared
                        .run(&call, finished)
                        .await
                        .err()
                        .map(describe)
                        .unwrap_or_default();
                    report(&Report::Returned {
                        name: call.name,
                        error,
                    });
                });
                running.insert(
                    name,
                    Running {
                        finish,
                        abort: task.abort_handle(),
                    },
                );
            }
            Instruction::Finish(name) => drop(
                running
                    .get(&name)
                    .expect("the call was started")
                    .finish
                    .send_replace(true),
            ),
            Instruction::Cancel(name) => running
                .remove(&name)
                .expect("the call was started")
                .abort
                .abort(),
            Instruction::Pay {
                tasks,
                payments,
                boletos,
                api,
            } => {
                let errors = shared.pay_all(tasks, payments, boletos, api).await;
                report(&Report::Paid { errors });
            }
            Instruction::Charge {
                boletos,
                requests,
                once,
                keyed,
            } => {
                let witness = shared.witness.clone();
                // this process may be killed meanwhile, or get other instructions
                tokio::spawn(async move {
                    let receipts = charge_all(boletos, requests, once, keyed, &witness).await;
                    report(&Report::Charged { receipts });
                });
            }
            Instruction::Schedule(schedule) => {
                let ran = follow(&schedule, &shared.witness).await;
                report(&Report::Ticked { ran });
            }
            Instruction::Quit => {
                shared.manager.shutdown(timing::timeout()).await;
                return;
            }
        }
    }
}

/// The shared state of all calls.
struct Shared {
    witness: Witness,
    manager: LockManager,
}

/// A call that was started.
struct Running {
    finish: watch::Sender<bool>,
    abort: AbortHandle,
}

/// The data of a function.
struct Work<'a> {
    call: &'a Call,
    witness: &'a Witness,
    finished: watch::Receiver<bool>,
}

impl Shared {
    async fn run(&self, call: &Call, finished: watch::Receiver<bool>) -> Result<(), LockError> {
        let work = Work {
            call,
            witness: &self.witness,
            finished,
        };
        match call.api {
            Api::Queue => in_turn(&call.id, work).await,
            Api::Reject => or_not_at_all(&call.id, work).await,
            Api::Guard => {
                let guard = self
                    .manager
                    .lock(lockruntime::raw(key(&call.id)))
                    .acquire()
                    .await?;
                work.under(
                    &guard.owner_token().to_string(),
                    guard.fencing_token().get(),
                )
                .await;
                guard.release().await
            }
            Api::AtLeast(least) => {
                let key = key(&call.id);
                let request = self.manager.lock(lockruntime::raw(&key)).min_hold(least);
                request.run(|| work.under_current()).await
            }
            Api::Permits(permits) => by_permit(&call.id, permits, work).await,
            Api::Read => as_reader(&call.id, work).await,
            Api::Write => as_writer(&call.id, work).await,
            Api::Unlocked => {
                let body: u128 = rand::rng().random();
                work.under(&format!("{body:032x}"), 0).await;
                Ok(())
            }
        }
    }

    async fn pay_all(
        self: &Arc<Self>,
        tasks: u64,
        payments: u64,
        boletos: u64,
        api: Api,
    ) -> Vec<String> {
        let mut running = JoinSet::new();
        for task in 0..tasks {
            let shared = Arc::clone(self);
            running.spawn(async move {
                let mut errors = Vec::new();
                for payment in 0..payments {
                    let id = ((task * 7 + payment) % boletos).to_string();
                    let call = Call {
                        name: String::new(),
                        id,
                        api,
                        body: Body::Payment,
                    };
                    errors.extend(
                        shared
                            .run(&call, watch::channel(false).1)
                            .await
                            .err()
                            .map(describe),
                    );
                    report(&Report::Progress);
                }
                errors
            });
        }
        running.join_all().await.into_iter().flatten().collect()
    }
}

/// How long clients go on with their requests.
const REQUESTS: Duration = Duration::from_secs(2);

async fn charge_all(
    boletos: u64,
    requests: u64,
    once: bool,
    keyed: bool,
    witness: &Witness,
) -> Vec<Vec<u64>> {
    let one = |boleto| async move {
        let moment = rand::rng().random_range(Duration::ZERO..REQUESTS);
        timing::pass(moment).await;
        let receipt = if once {
            charge_once(boleto, keyed, witness).await
        } else {
            charge(boleto, keyed, witness).await
        };
        report(&Report::Progress);
        receipt.expect("nobody disturbs the locks").number
    };
    let all = |boleto| join_all((0..requests).map(move |_| one(boleto)));
    join_all((0..boletos).map(all)).await
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    number: u64,
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "run",
    ignore(keyed, bank)
)]
async fn charge_once(id: u64, keyed: bool, bank: &Witness) -> Result<Receipt, LockError> {
    Ok(charge_bank(id, keyed, bank).await)
}

#[distributed_lock(key = "boleto:<id>")]
async fn charge(id: u64, keyed: bool, bank: &Witness) -> Result<Receipt, LockError> {
    Ok(charge_bank(id, keyed, bank).await)
}

async fn charge_bank(id: u64, keyed: bool, bank: &Witness) -> Receipt {
    let key = if keyed {
        format!("boleto:{id}")
    } else {
        String::new()
    };
    let number = bank.charge(id, &key).await;
    // a process that is killed here has charged, and its result isn't stored
    timing::pass(timing::millis(3)).await;
    Receipt { number }
}

/// Starts the job at each tick of a clock that is `ahead`. Returns the ticks at which it ran.
async fn follow(schedule: &Schedule, witness: &Witness) -> Vec<u32> {
    let mut ran = Vec::new();
    for tick in 0..schedule.ticks {
        let due = schedule.first + schedule.every * tick;
        let clock = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970") + schedule.ahead;
        timing::pass(due.saturating_sub(clock)).await;
        ran.extend(job(&schedule.id, schedule.least, tick, witness).await);
    }
    ran
}

/// The job. It doesn't run if another process runs it, or has just done so.
#[distributed_lock(key = "boleto:<id>", mode = "skip", min_hold = least)]
async fn job(id: &str, least: Duration, tick: u32, witness: &Witness) -> Option<u32> {
    let held_lock = lockruntime::current().expect("the body of a locked function holds a lock");
    let (owner, token) = (
        held_lock.owner_token().to_string(),
        held_lock.fencing_token().get(),
    );
    witness.note(What::Entered, &key(id), &owner, token).await;
    witness.note(What::Left, &key(id), &owner, token).await;
    Some(tick)
}

#[distributed_lock(key = "boleto:<id>", mode = "queue")]
async fn in_turn(id: &str, work: Work<'_>) -> Result<(), LockError> {
    work.under_current().await;
    Ok(())
}

#[distributed_lock(key = "boleto:<id>", mode = "reject")]
async fn or_not_at_all(id: &str, work: Work<'_>) -> Result<(), LockError> {
    work.under_current().await;
    Ok(())
}

#[distributed_lock(key = "boleto:<id>", permits = permits)]
async fn by_permit(id: &str, permits: u32, work: Work<'_>) -> Result<(), LockError> {
    work.under_current().await;
    Ok(())
}

#[distributed_lock(key = "boleto:<id>", access = "read")]
async fn as_reader(id: &str, work: Work<'_>) -> Result<(), LockError> {
    work.under_current().await;
    Ok(())
}

#[distributed_lock(key = "boleto:<id>", access = "write")]
async fn as_writer(id: &str, work: Work<'_>) -> Result<(), LockError> {
    work.under_current().await;
    Ok(())
}

impl Work<'_> {
    async fn under_current(self) {
        let held_lock = lockruntime::current().expect("the body of a locked function holds a lock");
        self.under(
            &held_lock.owner_token().to_string(),
            held_lock.fencing_token().get(),
        )
        .await;
    }

    /// The function itself. It records its events in the register, which has no faults.
    async fn under(mut self, owner: &str, token: u64) {
        let Self {
            call,
            witness,
            finished,
        } = &mut self;
        let key = key(&call.id);
        witness.note(What::Entered, &key, owner, token).await;
        if !call.name.is_empty() {
            report(&Report::Entered {
                name: call.name.clone(),
                owner: owner.to_owned(),
                token,
            });
        }
        match call.body {
            Body::For(time) => timing::pass(time).await,
            Body::UntilFinish => {
                while !*finished.borrow() {
                    timing::pass(timing::tick()).await;
                    witness.note(What::Ticked, &key, owner, token).await;
                }
            }
            Body::Quiet(time) => {
                let due = Instant::now() + time;
                // reported in the poll that has checked the clock, so the function does nothing more in this poll
                let stands = async {
                    report(&Report::Waits {
                        name: call.name.clone(),
                    });
                    pending::<()>().await;
                };
                tokio::select! {
                    biased;
                    () = timing::past(due) => {}
                    () = stands => {}
                }
                // written synchronously, because a request to the register would be dropped with the function
                report(&Report::WentOn {
                    name: call.name.clone(),
                });
            }
            Body::Payment => {
                let balance = witness.balance(&key).await;
                let micros = rand::rng().random_range(1_000..=5_000);
                timing::pass(timing::micros(micros)).await;
                witness.set_balance(&key, balance + 1).await;
            }
        }
        witness.note(What::Left, &key, owner, token).await;
    }
}

fn key(id: &str) -> String {
    format!("boleto:{id}")
}

/// The variant's name, a colon, the text.
fn describe(error: LockError) -> String {
    let debug = format!("{error:?}");
    let name: String = debug
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect();
    format!("{name}: {error}")
}

fn report(report: &Report) {
    let mut line = serde_json::to_string(report).expect("plain data");
    line.push('\n');
    // one write for each line, because several tasks report
    std::io::stdout()
        .write_all(line.as_bytes())
        .expect("the tests read the reports");
}
