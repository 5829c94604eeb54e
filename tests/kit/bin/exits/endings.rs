//! Ordinary programs that end just after they have let go of their locks.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use lockruntime::{Event, LockError, LockManager, distributed_lock};
use tests::timing;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::{Outcome, await_test, builder};

#[distributed_lock(key = "job")]
async fn panic_in_job() -> Result<(), LockError> {
    await_test();
    panic!("the job has failed")
}

#[distributed_lock(key = "job", once = "1h", on_interrupted = "run")]
async fn panic_in_payment() -> Result<(), LockError> {
    await_test();
    panic!("the payment has failed")
}

#[distributed_lock(
    key = "job",
    once = "1h",
    on_interrupted = "run",
    release = "background"
)]
async fn pay_in_background() -> Result<u32, LockError> {
    await_test();
    Ok(7)
}

#[distributed_lock(key = "job")]
async fn hang() -> Result<(), LockError> {
    println!("ready");
    pending().await
}

pub(crate) fn run(ending: &str, runtime: Runtime, is_direct: bool) -> Outcome {
    let was_direct = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&was_direct);
    let locks = builder("LOCK_URL")
        .on_event(move |event| {
            if let Event::Released { .. } = event {
                seen.store(std::thread::current().name() != Some("lockruntime"), SeqCst);
            }
        })
        .build()?;
    while is_direct && !was_direct.load(SeqCst) {
        runtime.block_on(locks.lock("warm-up").run(|| timing::pass(timing::tick())))?;
    }
    match ending {
        "blocking_panic" => locks.lock("job").blocking_run(|| {
            await_test();
            panic!("the job has failed")
        })?,
        "blocking_guard" => {
            let _guard = locks.lock("job").blocking_acquire()?;
            await_test();
            Err("the job has failed".into())
        }
        _ => runtime.block_on(run_async(ending, locks)),
    }
}

/// The next write blocks, because the test only reads the pipe after the exit.
fn fill_stderr() -> Outcome {
    let stderr = std::io::stderr();
    rustix::io::ioctl_fionbio(&stderr, true)?;
    while rustix::io::write(&stderr, b".").is_ok() {}
    Ok(rustix::io::ioctl_fionbio(&stderr, false)?)
}

async fn run_async(ending: &str, locks: LockManager) -> Outcome {
    match ending {
        "panic" => {
            locks.install()?;
            panic_in_job().await?;
        }
        "once_panic" => locks.scope(panic_in_payment()).await?,
        "once_in_background" => assert_eq!(locks.scope(pay_in_background()).await?, 7),
        "guard" => {
            let _guard = locks.lock("job").acquire().await?;
            await_test();
            return Err("the job has failed".into());
        }
        "list" | "list_with_full_stderr" | "list_with_locked_stderr" => {
            let _guard = locks.lock_all(["job", "job:2", "job:3"]).acquire().await?;
            match ending {
                "list_with_full_stderr" => fill_stderr()?,
                "list_with_locked_stderr" => {
                    let lock_for_good = || std::mem::forget(std::io::stderr().lock());
                    std::thread::spawn(lock_for_good).join().unwrap();
                }
                _ => {}
            }
            await_test();
        }
        "background" => {
            let request = locks.lock("job").release_in_background();
            request.run(async || await_test()).await?;
        }
        "leaked" => {
            let locks = Box::leak(Box::new(locks));
            let _guard = locks.lock("job").acquire().await?;
            await_test();
        }
        "exit" => {
            let guard = locks.lock("job").acquire().await?;
            await_test();
            drop(guard);
            std::process::exit(3);
        }
        "ctrl_c" => {
            let mut interrupt = signal(SignalKind::interrupt())?;
            tokio::select! {
                result = locks.scope(hang()) => result?,
                _ = interrupt.recv() => return Err("interrupted".into()),
            }
        }
        "spawned" => {
            for _ in 0..3 {
                let locks = locks.clone();
                tokio::spawn(async move { locks.lock("job").run(pending::<()>).await });
            }
            let has_queue = async || locks.snapshot("job").await.unwrap().waiting.len() == 2;
            timing::until_async("one task holds, and two wait", has_queue).await;
            await_test();
        }
        _ => panic!("there is no ending {ending}"),
    }
    Ok(())
}
