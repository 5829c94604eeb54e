//! A process that forks, like application servers with workers. The first argument is the test, the second the locks' URL; see
//! `redis/connections/forks.rs`. The program fails if an assertion fails in any of its processes.

#![expect(clippy::print_stdout, reason = "the test reads it")]

use std::process::ExitCode;
use std::time::Duration;

use futures_util::FutureExt;
use lockruntime::{LockError, LockManager, LossReason, distributed_lock};
use tests::timing;
use tokio::runtime::{Builder, Runtime};

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [what, url] = &*arguments else {
        panic!("the arguments are what to show, and the locks' URL");
    };
    let sound = match &**what {
        "workers" => workers(url),
        "inherited" => inherited(url),
        "inside" => inside(url),
        _ => panic!("{what}: workers, inherited or inside"),
    };
    if sound {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs `work` in a forked process.
fn fork(work: impl FnOnce()) -> i32 {
    #[expect(unsafe_code, reason = "there is no other way to fork")]
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "fork: {}", std::io::Error::last_os_error());
    if child == 0 {
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_ok();
        // exit without dropping anything on the parent's stack
        std::process::exit(i32::from(!worked));
    }
    child
}

/// Whether the process ended without a failed assertion.
fn ended(child: i32) -> bool {
    let child = rustix::process::Pid::from_raw(child);
    let ended = rustix::process::waitpid(child, rustix::process::WaitOptions::empty());
    let (_, status) = ended.expect("it is our child").expect("the call waits");
    status.exit_status() == Some(0)
}

fn runtime() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime can be built")
}

/// Forks workers, each with its own manager, after the parent has tested the URL.
fn workers(url: &str) -> bool {
    drop(LockManager::from_url(&tests::server::named(url)).expect("the URL is the kit's"));
    let worker = || {
        let locks =
            LockManager::from_url(&tests::server::named(url)).expect("the URL is the kit's");
        let work = async || {
            let held_lock = lockruntime::current().expect("it runs under the lock");
            println!(
                "in {} {}",
                held_lock.owner_token(),
                held_lock.fencing_token()
            );
            timing::pass(timing::short_body()).await;
            println!("out");
        };
        let lock = locks.lock("boleto:forked").wait(timing::timeout());
        runtime().block_on(lock.run(work)).expect("its turn comes");
    };
    let workers: Vec<_> = (0..3).map(|_| fork(worker)).collect();
    let mut sound = true;
    for worker in workers {
        sound &= ended(worker);
    }
    sound
}

#[distributed_lock(key = "boleto:<id>")]
async fn pay(id: &str) -> Result<u32, LockError> {
    assert!(!id.is_empty());
    Ok(std::process::id())
}

/// The result of a call that must return without waiting for anything.
fn at_once<T>(what: &str, call: impl Future<Output = T>) -> T {
    let outcome = runtime().block_on(async { call.now_or_never() });
    outcome.unwrap_or_else(|| panic!("{what} waits"))
}

/// A manager is installed and a lock is acquired before the process forks.
fn inherited(url: &str) -> bool {
    let build = || {
        let builder = tests::server::named_builder(url).lease(timing::lease());
        builder.build().expect("the URL is the kit's")
    };
    let locks = build();
    locks.install().expect("it is the first of this process");
    let runtime = runtime();
    let guard = runtime.block_on(async {
        // often enough that this runtime gets its own connection
        for _ in 0..10 {
            pay("7").await.expect("it is free");
        }
        let lock = locks.lock("boleto:parent").max_hold(Duration::MAX);
        lock.acquire().await.expect("it is free")
    });
    let mut parts = Some((locks, guard));
    let child = fork(|| {
        let (locks, guard) = parts.take().expect("they are taken once");
        assert!(!guard.is_held());
        assert_eq!(guard.remaining(), Duration::ZERO);
        assert_eq!(at_once("lost", guard.lost()), LossReason::WatchdogEnded);
        let check_error = |what: &str, error: LockError| {
            let text = format!("{error:#}");
            assert!(
                text.contains("build a manager in each process, after the fork"),
                "{what}: {text}"
            );
            assert!(!error.is_safe_to_retry(), "{what}");
        };
        let request = || locks.lock("boleto:7").wait(timing::timeout());
        check_error(
            "acquire",
            at_once("acquire", request().acquire()).expect_err("inherited"),
        );
        check_error(
            "run",
            at_once("run", request().run(async || {})).expect_err("inherited"),
        );
        check_error("call", at_once("call", pay("7")).expect_err("inherited"));
        let reject = locks.lock("boleto:7");
        check_error(
            "try_acquire",
            at_once("try_acquire", reject.try_acquire()).expect_err("inherited"),
        );
        check_error(
            "snapshot",
            at_once("snapshot", locks.snapshot("boleto:7")).expect_err("inherited"),
        );
        at_once("health", locks.health()).expect_err("inherited");
        let held_lock = guard.held_lock();
        assert!(
            at_once("extend", held_lock.extend(timing::long_lease())).is_err_and(|e| e.is_lost())
        );
        assert!(at_once("release", held_lock.release()).is_err_and(|e| e.is_lost()));
        drop(held_lock);
        at_once("finish", guard.release()).expect_err("it is the parent's");
        at_once("shutdown", locks.shutdown(timing::timeout()));
        drop(locks);
        // its own manager works, and replaces the inherited one
        let own = build();
        own.install().expect("it is the first of this process");
        let runtime = self::runtime();
        let paid = runtime.block_on(async {
            let current = LockManager::current().expect("it is installed");
            current.snapshot("boleto:8").await.expect("not inherited");
            let busy = own.lock("boleto:parent").try_acquire().await;
            assert!(busy.is_err_and(|error| error.is_busy()) || url.starts_with("memory"));
            pay("8").await
        });
        assert_eq!(paid.expect("it is free"), std::process::id());
        assert!(own.install().is_err());
    });
    let sound = ended(child);
    let (locks, guard) = parts.take().expect("the child had copies");
    runtime.block_on(async {
        // the lock is renewed meanwhile
        timing::pass(timing::lease() * 2).await;
        assert!(guard.is_held());
        guard.release().await.expect("it was held to the end");
        for _ in 0..10 {
            assert_eq!(pay("7").await.expect("it is free"), std::process::id());
        }
        locks.shutdown(timing::timeout()).await;
    });
    sound
}

/// A function forks while it has the lock. It only continues in one process.
fn inside(url: &str) -> bool {
    let locks = LockManager::from_url(&tests::server::named(url)).expect("the URL is the kit's");
    let mut child = 0;
    let lock = locks
        .lock("boleto:inside")
        .on_lost(lockruntime::OnLost::Continue);
    // without I/O: both processes would share the runtime's epoll instance, and the child could take the event that wakes the parent
    let runtime = Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime can be built");
    let ran = runtime.block_on(lock.run(async || {
        #[expect(unsafe_code, reason = "there is no other way to fork")]
        let forked = unsafe { libc::fork() };
        child = forked;
        tokio::task::yield_now().await;
        forked
    }));
    match ran {
        Ok(child) if child > 0 => ended(child),
        Err(error) if child == 0 => std::process::exit(i32::from(!error.is_lost())),
        ran => panic!("it went on in both processes: {ran:?}"),
    }
}
