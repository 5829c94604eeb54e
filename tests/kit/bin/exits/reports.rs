//! A host whose callback, logger and recorder print their names if they are called after its end.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::FutureExt;
use futures_util::future::select;
use lockruntime::{LockManager, LockManagerBuilder};
use metrics_0_25::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use tests::timing;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tracing_subscriber::fmt::format::FmtSpan;

use crate::forks::run_forked;
use crate::hazards::STEP;
use crate::{Outcome, at_exit, await_test, builder};

static HAS_ENDED: AtomicBool = AtomicBool::new(false);

fn report(name: &str) {
    if HAS_ENDED.load(SeqCst) {
        println!("{name}");
    }
}

struct HostRecorder;

impl Recorder for HostRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        report("recorder");
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        report("recorder");
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        report("recorder");
        Histogram::noop()
    }
}

struct Callback;

impl Callback {
    fn add_to(self, builder: LockManagerBuilder) -> LockManagerBuilder {
        builder.on_event(move |_| {
            let _owned = &self;
            report("callback");
        })
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        report("callback");
    }
}

/// `name` says whether the exit `waits`, `waits_and_forks`, or has `nothing_to_wait_for`.
pub(crate) fn run(name: &str, runtime: &Runtime) -> Outcome {
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
    let subscriber = subscriber.with_span_events(FmtSpan::FULL).with_writer(|| {
        report("logger");
        std::io::sink()
    });
    subscriber.init();
    metrics_0_25::set_global_recorder(HostRecorder).unwrap();
    let (sender, worker) = std::sync::mpsc::channel::<std::thread::JoinHandle<()>>();
    at_exit(move || worker.recv().unwrap().join().unwrap());
    let locks = Callback.add_to(builder("LOCK_URL")).build()?;
    let has_run = Arc::new(Notify::new());
    let waits = name != "nothing_to_wait_for";
    let function = {
        let has_run = Arc::clone(&has_run);
        async move {
            if waits {
                await_test();
            }
            has_run.notify_one();
        }
    };
    // These two have spans that are still open at the exit.
    let caller = locks.clone();
    let mut call = Box::pin(async move { caller.lock("job").run(|| function).await });
    let in_span = || Box::pin(locks.run_to_end(pending::<()>()));
    let mut in_span = tracing::info_span!("request").in_scope(in_span);
    if waits {
        // The server is paused by then, so this leaves the call in its release.
        runtime.block_on(select(&mut call, pin!(has_run.notified())));
    } else {
        // The exit can't see the calls of a watchdog that is busy, so it would wait for that.
        runtime.block_on(locks.health())?;
        timing::block_until("the watchdog is idle", timing::timeout(), is_alone_awake);
        await_test();
    }
    let forks = name == "waits_and_forks";
    let runtime = runtime.handle().clone();
    let work = move || {
        timing::block(STEP * 20);
        HAS_ENDED.store(true, SeqCst);
        println!("ended");
        if forks {
            return run_forked(|| {
                let locks = Callback.add_to(LockManager::builder().url("memory://"));
                let locks = locks.build().unwrap();
                locks.lock("child").blocking_run(|| ()).unwrap();
                #[expect(unsafe_code, reason = "`exit` would wait for the parent's exit")]
                unsafe {
                    libc::_exit(0)
                }
            });
        }
        // The test resumes the server, so the watchdog has a release to report.
        runtime.block_on(&mut call).unwrap();
        assert!((&mut in_span).now_or_never().is_none());
        drop((call, in_span));
        let later = Callback.add_to(builder("OTHER_URL")).build().unwrap();
        runtime.block_on(lead(&later));
        drop((locks, later));
        // Their threads then end, and would drop the callbacks.
        timing::block(STEP * 10);
    };
    sender.send(std::thread::spawn(work))?;
    std::process::exit(0)
}

/// Whether all other threads of this process sleep.
fn is_alone_awake() -> bool {
    let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let states = threads.filter_map(|it| std::fs::read_to_string(it.path().join("status")).ok());
    states.filter(|it| !it.contains("State:\tS")).count() == 1
}

/// Background work reports without the manager's observer.
async fn lead(locks: &LockManager) {
    let mut leadership = locks.leader("leader").campaign().unwrap();
    assert_eq!(leadership.changed().await, Some(true));
    leadership.resign().await;
}
