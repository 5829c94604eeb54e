//! Programs with exit handlers of their own. The test pauses the server of the first manager.
//!
//! Exit handlers run newest first, so one that is registered before the manager follows every wait.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use lockruntime::{LockGuard, LockManager};
use tests::timing;
use tokio::runtime::Runtime;

use crate::hazards::{STEP, exit};
use crate::{Outcome, at_exit, await_test, builder};

const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

/// When the last release was left to the background.
static LEFT: Mutex<Option<Instant>> = Mutex::new(None);

fn note_leaving() {
    *LEFT.lock().unwrap() = Some(Instant::now());
}

/// Stands for the cleanup of a library such as OpenSSL, which other threads use during a wait.
fn clean_up_library() {
    let waited = LEFT.lock().unwrap().unwrap().elapsed();
    if waited < SHORT_TIMEOUT {
        eprintln!("the library is gone after {waited:?}, before the wait");
    }
}

/// Makes the library register its hook again.
fn drop_guards(locks: &LockManager, count: u32) {
    for _ in 0..count {
        drop(locks.lock("warm-up").blocking_acquire().unwrap());
    }
    locks.lock("warm-up").blocking_run(|| ()).unwrap();
}

/// The server is paused, so its reply times out.
fn release_in_vain(guard: LockGuard) {
    guard.blocking_release().unwrap();
}

pub(crate) fn run(name: &str, runtime: &Runtime) -> Outcome {
    if name == "drop_in_handler" {
        at_exit(clean_up_library);
    }
    let release_timeout = match name {
        "shared_second" => timing::timeout(),
        _ => SHORT_TIMEOUT,
    };
    let locks = builder("LOCK_URL").release_timeout(release_timeout);
    let locks = locks.build()?;
    let other = builder("OTHER_URL").build()?;
    match name {
        "fifth_drop" => drop_guards(&locks, 4),
        "64th_drop" => drop_guards(&locks, 63),
        "many_hooks" => drop_guards(&locks, 15),
        _ => {}
    }
    let guard = locks.lock("job").blocking_acquire()?;
    match name {
        "first_drop" | "fifth_drop" | "64th_drop" | "many_hooks" => at_exit(clean_up_library),
        "only_drop_in_handler" => {
            at_exit(clean_up_library);
            at_exit(move || {
                note_leaving();
                drop(guard);
            });
            await_test();
            exit();
        }
        "unconfirmed" => {
            at_exit(clean_up_library);
            await_test();
            release_in_vain(guard);
            note_leaving();
            exit();
        }
        "gave_up" => {
            at_exit(clean_up_library);
            guard.blocking_release()?;
            await_test();
            assert!(locks.lock("job").wait(STEP).blocking_acquire().is_err());
            note_leaving();
            exit();
        }
        "drop_in_handler" => at_exit(move || {
            // The first wait has used this manager's whole `release_timeout`, and the second that
            // all waits share has passed, though not in a wait.
            timing::block(Duration::from_secs(1));
            let guard = other.lock("flush").blocking_acquire().unwrap();
            note_leaving();
            drop(guard);
        }),
        "shared_second" => at_exit(move || drop(other.lock("flush").blocking_acquire().unwrap())),
        "blocking" | "blocking_after_async" => {
            guard.blocking_release()?;
            block_in_handler(other)?;
            await_test();
            if name == "blocking_after_async" {
                runtime.block_on(async { exit() });
            }
            return Ok(());
        }
        _ => panic!("there is no handler {name}"),
    }
    await_test();
    note_leaving();
    drop(guard);
    exit()
}

/// Uses the thread-locals of tokio, the subscriber and the library, which the exit then destroys.
fn block_in_handler(locks: LockManager) -> Outcome {
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
    subscriber.with_writer(std::io::sink).init();
    locks.lock("warm-up").blocking_run(|| ())?;
    let guard = locks.lock("leader").blocking_acquire()?;
    at_exit(move || {
        guard.blocking_release().unwrap();
        let guard = locks.lock("flush").blocking_acquire().unwrap();
        guard.blocking_release().unwrap();
        let is_held = || lockruntime::current().is_some();
        assert!(locks.lock("flush").blocking_run(is_held).unwrap());
        locks.blocking_shutdown(timing::timeout());
        println!("finished");
    });
    Ok(())
}
