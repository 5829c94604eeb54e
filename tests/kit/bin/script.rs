//! The guide's script. Its work prints `ready`, and fails unless stdin then says `ok`.

#![expect(clippy::print_stdout, reason = "the test reads it")]

// Begin recipes.md
use std::process::ExitCode;
use std::time::Duration;

fn main() -> Result<ExitCode, lockruntime::ConfigError> {
    let locks = lockruntime::LockManager::from_env()?; // reads LOCK_URL
    let request = locks.lock("job:import").wait(seconds(30));
    let outcome = request.blocking_run(import);
    locks.blocking_shutdown(seconds(30));
    let (code, error) = match outcome {
        Ok(Ok(())) => return Ok(ExitCode::SUCCESS),
        Ok(Err(error)) => (1, format!("{error:#}")),
        Err(error) if error.is_busy() => (75, format!("{error:#}")), // try again later
        Err(error) => (1, format!("{error:#}")),
    };
    eprintln!("{error:#}");
    Ok(ExitCode::from(code))
}
// End recipes.md

fn seconds(count: u64) -> Duration {
    tests::timing::millis(count * 200)
}

fn import() -> std::io::Result<()> {
    println!("ready");
    match std::io::stdin().lines().next().transpose()?.as_deref() {
        Some("ok") => Ok(()),
        _ => Err(std::io::Error::other("the import has failed")),
    }
}
