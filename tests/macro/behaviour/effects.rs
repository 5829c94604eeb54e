//! Which function an effect belongs to, and which keys its failure marks.

use std::future::ready;
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, OnInterrupted, Resolution, Resolved, distributed_lock};
use lockruntime::{key, start_effect};
use tests::{logs, meters};
use tokio::sync::{mpsc, oneshot};

use crate::support::alone;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Outcome = Result<(), Failure>;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

async fn time_out() -> Outcome {
    start_effect();
    Err("no answer".into())
}

#[distributed_lock(
    key = "<key>",
    once = "24h",
    on_interrupted = "refuse",
    allow(effect_in_helper, expiring_mark),
    ignore(body)
)]
async fn refusing(key: &str, body: impl Future<Output = Outcome>) -> Outcome {
    body.await
}

#[distributed_lock(key = "<key>", once = "24h", on_interrupted = "run", when = is_locked, ignore(is_locked, body))]
async fn rerunning(key: &str, is_locked: bool, body: impl Future<Output = Outcome>) -> Outcome {
    body.await
}

#[distributed_lock(key = "<key>")]
async fn plain<T>(key: &str, body: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    body.await
}

async fn marked(locks: &LockManager) -> Vec<String> {
    let list = locks.list_interrupted("*").await.unwrap();
    list.keys.into_iter().map(|entry| entry.key).collect()
}

/// Runs a call that fails, and returns the keys that it has marked.
fn marked_by(call: impl AsyncFnOnce(LockManager) -> Outcome) -> Vec<String> {
    alone(|locks| async move {
        call(locks.clone()).await.unwrap_err();
        marked(&locks).await
    })
}

#[test]
fn an_effect_passes_plain_locks_and_functions_without_a_lock() {
    #[distributed_lock(
        key = "transfer",
        once = "24h",
        on_interrupted = "refuse",
        allow(effect_in_helper, expiring_mark)
    )]
    #[distributed_lock(key = ["account:1", "account:2"])]
    async fn transfer() -> Outcome {
        rerunning("unlocked", false, time_out()).await
    }
    assert_eq!(marked_by(async |_| transfer().await), ["transfer"]);
}

#[test]
fn a_nested_lock_on_an_outer_key_does_not_take_the_effect_there() {
    let call = async |_| refusing("outer", refusing("inner", plain("outer", time_out()))).await;
    assert_eq!(marked_by(call), ["inner"]);
}

#[test]
fn an_inner_function_that_would_run_again_marks_those_around_it() {
    let inner = rerunning("c", true, time_out());
    let call = async |_| refusing("a", rerunning("b", true, inner)).await;
    assert_eq!(marked_by(call), ["a", "b", "c"]);
}

#[test]
fn an_inner_function_that_refuses_or_succeeds_marks_no_outer_one() {
    let call = async |_| refusing("outer", refusing("inner", time_out())).await;
    assert_eq!(marked_by(call), ["inner"]);

    let order = async {
        let pays = async {
            start_effect();
            Ok(())
        };
        rerunning("inner", true, pays).await?;
        Err("the carrier is away".into())
    };
    assert!(marked_by(async |_| refusing("outer", order).await).is_empty());
}

#[test]
fn each_effect_is_taken_back_on_its_own() {
    let split = async |declined| {
        let effects = [start_effect(), start_effect()];
        for effect in effects.into_iter().take(declined) {
            effect.did_not_happen();
        }
        Err("declined".into())
    };
    assert_eq!(marked_by(async |_| refusing("a", split(1)).await), ["a"]);
    assert!(marked_by(async |_| refusing("a", split(2)).await).is_empty());
}

#[test]
fn a_scoped_task_starts_its_effect_for_the_function_that_made_it() {
    let call = async |locks: LockManager| {
        let spawns = async { tokio::spawn(locks.scope(plain("task", time_out()))).await? };
        refusing("maker", spawns).await
    };
    assert_eq!(marked_by(call), ["maker"]);

    let call = async |locks: LockManager| {
        let inner = rerunning("task", true, time_out());
        refusing("maker", async {
            tokio::spawn(locks.run_to_end(inner)).await?
        })
        .await
    };
    assert_eq!(marked_by(call), ["maker", "task"]);
}

#[test]
fn a_function_that_has_returned_takes_no_more_effects() {
    let call = async |locks: LockManager| {
        let outer = async {
            let mut left_over = None;
            let inner = refusing("inner", async {
                // The lock keeps this call's state alive after the function has returned.
                left_over = Some((lockruntime::current(), locks.scope(time_out())));
                Ok(())
            });
            inner.await?;
            let (_lock, task) = left_over.unwrap();
            tokio::spawn(task).await?
        };
        refusing("outer", outer).await
    };
    assert_eq!(marked_by(call), ["outer"]);
}

#[test]
fn an_effect_without_a_function_warns_once_for_its_call_site() {
    logs::listen();
    let start = || (start_effect(), line!());
    let (tell, line) = oneshot::channel();
    let spawns = async move {
        let task = async move { [start(), start()].map(|(_, line)| line) };
        let [line, _] = tokio::spawn(task).await?;
        tell.send(line).unwrap();
        Err("no answer".into())
    };
    assert!(marked_by(async |_| refusing("a", spawns).await).is_empty());
    let site = format!("{}:{}:", file!(), line.blocking_recv().unwrap());
    assert_eq!(logs::warnings_about(&[&site]).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_period_of_a_job_takes_no_effect_and_no_mark() {
    let process = TestLocks::new();
    let locks = process.manager();
    let (tell, mut runs) = mpsc::unbounded_channel();
    let job = locks
        .every("job:payouts", DAY)
        .until_success()
        .run(move |_| {
            tell.send(()).unwrap();
            async {
                start_effect();
                rerunning("payout", true, time_out()).await
            }
        });
    let job = tokio::spawn(job);
    runs.recv().await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(marked(locks).await, ["payout"]);
    job.abort();
}

#[test]
fn an_error_after_an_effect_is_logged_with_its_key_and_counted() {
    #[distributed_lock(key = "unknown-outcome:<id>", once = "24h", on_interrupted = "run")]
    async fn pay(id: u8) -> Outcome {
        if id == 1 {
            time_out().await
        } else {
            Err("invalid".into())
        }
    }
    logs::listen();
    meters::count();
    marked_by(async |_| pay(1).await.or(pay(2).await));
    let warnings = logs::warnings_about(&["unknown-outcome:"]);
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}")
    };
    assert!(warning.contains("outcome is unknown") && warning.contains("unknown-outcome:1"));
    let labels = ["unknown-outcome:<id>", "cause=\"error\""];
    assert_eq!(meters::value("lockruntime_interrupted_total", &labels), 1.0);
}

#[test]
fn escaped_and_shortened_keys_are_resolved_by_their_entry_and_by_hand() {
    let done = || ready(Ok::<_, Failure>(Resolution::Done(())));
    let long = "{é:".repeat(300);
    for id in ["a:b", "50%", "%3A", "{x}\n", "*", &long] {
        alone(|locks| async move {
            refusing(id, time_out()).await.unwrap_err();
            let entry = locks.list_interrupted("*").await.unwrap().keys.remove(0);
            let resolved = locks.resolve(entry, &done).await.unwrap();
            assert_eq!(resolved.unwrap(), Resolved::Done, "{id}");
            refusing(id, time_out()).await.unwrap();

            let key = key!("<id>");
            assert_eq!(
                locks.forget_result(&key).await.unwrap(),
                lockruntime::Forgotten::Deleted
            );
            refusing(id, time_out()).await.unwrap_err();
            let resolved = locks.resolve(&key, &done).await.unwrap();
            assert_eq!(resolved.unwrap(), Resolved::Done, "{id}");
        });
    }
}

#[test]
fn a_retry_that_may_run_is_told_of_an_error_after_an_effect() {
    alone(|locks| async move {
        let once = locks.lock("a").once(DAY).on_interrupted(OnInterrupted::Run);
        once.clone().run(time_out).await.unwrap().unwrap_err();
        let asks = async || Ok::<_, ()>(lockruntime::current().unwrap().was_interrupted());
        assert!(once.run(asks).await.unwrap().unwrap().value);
    });
}

#[test]
fn an_inner_function_in_another_task_marks_its_maker_however_that_fails() {
    let panics = async |locks: LockManager| {
        let inner = rerunning("task", true, async {
            start_effect();
            std::panic::resume_unwind(Box::new("a bug"))
        });
        refusing("maker", async { tokio::spawn(locks.scope(inner)).await? }).await
    };
    assert!(marked_by(panics).contains(&"maker".to_owned()));

    let stops_waiting = async |locks: LockManager| {
        let (tell, has_started) = oneshot::channel();
        let inner = rerunning("task", true, async {
            start_effect();
            tell.send(()).unwrap();
            std::future::pending().await
        });
        let outer = async {
            tokio::select! {
                outcome = locks.run_to_end(inner) => outcome,
                _ = has_started => Err("it takes too long".into()),
            }
        };
        refusing("maker", outer).await
    };
    assert_eq!(marked_by(stops_waiting), ["maker"]);
}

#[test]
fn an_unknown_inner_outcome_is_remembered_among_many_known_ones() {
    let batch = async |has_timeout| {
        for number in 0..50 {
            let payment = async {
                let effect = start_effect();
                match number {
                    0 if has_timeout => Err("no answer".into()),
                    0..25 => Ok(()),
                    _ => {
                        effect.did_not_happen();
                        Err("declined".into())
                    }
                }
            };
            drop(rerunning(&number.to_string(), true, payment).await);
        }
        Err("some have failed".into())
    };
    assert_eq!(
        marked_by(async |_| refusing("batch", batch(true)).await),
        ["0", "batch"]
    );
    assert!(marked_by(async |_| refusing("batch", batch(false)).await).is_empty());
}

#[test]
fn an_effect_in_the_question_of_resolve_warns_that_it_protects_nothing() {
    logs::listen();
    let line = alone(|locks| async move {
        refusing("a", time_out()).await.unwrap_err();
        let sends = async || Err::<Resolution<()>, _>((start_effect(), line!()));
        locks.resolve("a", sends).await.unwrap().unwrap_err().1
    });
    let site = format!("{}:{line}:", file!());
    assert_eq!(logs::warnings_about(&[&site]).len(), 1);
}
