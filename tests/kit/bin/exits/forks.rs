//! Programs whose forked processes exit.

use rustix::process::{Pid, WaitOptions, waitpid};

use crate::{Outcome, await_test, builder};

/// Runs `work` in a forked process, and waits until that has exited.
pub(crate) fn run_forked(work: impl FnOnce()) {
    #[expect(unsafe_code, reason = "there is no other way to fork")]
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "fork: {}", std::io::Error::last_os_error());
    if child == 0 {
        work();
        std::process::exit(0);
    }
    let ended = waitpid(Pid::from_raw(child), WaitOptions::empty());
    assert_eq!(ended.unwrap().unwrap().1.exit_status(), Some(0));
}

pub(crate) fn run() -> Outcome {
    let parent = builder("OTHER_URL").build()?;
    let mut inherited = Some(parent.lock("leader").blocking_acquire()?);
    run_forked(|| drop(inherited.take()));
    // Here the parent's call is still running, which must not keep this exit from waiting.
    run_forked(|| {
        let locks = builder("LOCK_URL").build().unwrap();
        let _guard = locks.lock("job").blocking_acquire().unwrap();
        await_test();
    });
    std::process::exit(0)
}
