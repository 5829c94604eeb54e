//! The README's service, its job, and its function that pays once.

// Begin README.md
use axum::extract::Path;
use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "boleto:<id>", lease = "30s", mode = "queue")]
async fn pay(Path(id): Path<u64>) -> Result<String, LockError> {
    println!("charging boleto {id}");
    tokio::time::sleep(std::time::Duration::from_secs(2)).await; // the call to your bank
    Ok(format!("boleto {id} is paid\n"))
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = lockruntime::LockManager::from_env()?; // reads LOCK_URL
    // Not on the page:
    start_job_if_asked(&locks);
    let app = axum::Router::new()
        .route("/boletos/{id}/pay", axum::routing::post(pay))
        // Once a handler has its lock, it finishes even if its client disconnects.
        .layer(lockruntime::web::RunToEnd::new(locks.clone()));
    let address = std::env::var("ADDRESS").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let signal = lockruntime::web::shutdown_signal(); // SIGTERM or Ctrl-C
    // How long a shutdown may take. In Docker, allow for it with --stop-timeout 30.
    let budget = std::time::Duration::from_secs(20);
    let server = |stop| axum::serve(listener, app).with_graceful_shutdown(stop);
    locks.serve(signal, budget, server).await?;
    Ok(())
}
// End README.md

fn start_job_if_asked(locks: &lockruntime::LockManager) {
    if std::env::args().all(|argument| argument != "readme_job") {
        return;
    }
    // Begin README.md
    tracing_subscriber::fmt().init(); // or a job's errors are silent
    // Every five seconds, so that you can watch it. "0 3 * * *" is every night at 03:00.
    let job = locks.cron("job:report", "*/5 * * * * *", "Europe/Berlin");
    tokio::spawn(job.attempts(3).run(|run| async move {
        println!("writing the report, attempt {}", run.attempt());
        Ok::<_, std::io::Error>(())
    }));
    // End README.md
}

pub(crate) mod once {
    use super::{LockError, Path, distributed_lock};

    // Begin README.md
    #[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse")]
    pub(crate) async fn pay(Path(id): Path<u64>) -> Result<String, LockError> {
        lockruntime::start_effect(); // From here on, the bank may have charged, so an error blocks retries.
        println!("charging boleto {id}");
        tokio::time::sleep(std::time::Duration::from_secs(2)).await; // the call to your bank
        Ok(format!("boleto {id} is paid\n"))
    }
    // End README.md
}
