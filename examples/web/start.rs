//! Command line, lock manager and shutdown.

use std::env;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use lockruntime::LockManager;

use crate::demo;

/// How long a shutdown may take: 20 s, or `BUDGET_MS`. It must be below your supervisor's limit,
/// which is 10 s by default in Docker.
#[must_use]
pub fn budget() -> Duration {
    millis("BUDGET_MS", 20_000)
}

/// How long a charge takes: 200 ms, or `CHARGE_MS`.
#[must_use]
pub fn charge_time() -> Duration {
    millis("CHARGE_MS", 200)
}

fn millis(name: &str, default: u64) -> Duration {
    let given = env::var(name).ok().and_then(|text| text.parse().ok());
    Duration::from_millis(given.unwrap_or(default))
}

const USAGE: &str = "usage: [ADDRESS:PORT] [--demo], for example 127.0.0.1:3000; PORT in the environment works, too";

/// The command line.
#[derive(Debug)]
pub struct Start {
    /// Where to listen.
    pub address: SocketAddr,
    demo: bool,
}

impl Start {
    /// Reads arguments and `PORT`.
    ///
    /// # Errors
    /// When there is something else than an address and `--demo`.
    pub fn from_args() -> Result<Self, Box<dyn Error>> {
        let mut demo = false;
        let mut address = None;
        for argument in env::args().skip(1) {
            if argument == "--demo" {
                demo = true;
            } else {
                address = Some(
                    argument
                        .parse()
                        .map_err(|error| format!("{argument:?}: {error}; {USAGE}"))?,
                );
            }
        }
        let address = match (address, env::var("PORT")) {
            (Some(address), _) => address,
            (None, Ok(port)) => {
                let port: u16 = port
                    .parse()
                    .map_err(|error| format!("PORT={port:?}: {error}; {USAGE}"))?;
                SocketAddr::from(([127, 0, 0, 1], port))
            }
            // the demonstration knows its own port
            (None, Err(_)) => SocketAddr::from(([127, 0, 0, 1], if demo { 0 } else { 3000 })),
        };
        Ok(Self { address, demo })
    }

    /// Ends when the program shall end: at a signal, or after the demonstration.
    ///
    /// # Errors
    /// When the demonstration got a response that it should not get.
    pub async fn until_stopped(&self, address: SocketAddr) -> Result<(), Box<dyn Error>> {
        if self.demo {
            demo::run(address).await
        } else {
            lockruntime::web::shutdown_signal().await;
            Ok(())
        }
    }
}

/// Locks that hold over all copies of this program if `LOCK_URL` is set, else within this process.
/// In your own service, call `LockManager::from_env`, which fails without `LOCK_URL`.
///
/// # Errors
/// When `LOCK_URL` is no URL of a lock server.
#[expect(clippy::print_stderr, reason = "a service must not fall back silently")]
pub fn locks() -> Result<LockManager, Box<dyn Error>> {
    match env::var_os("LOCK_URL").filter(|url| !url.is_empty()) {
        Some(_) => Ok(LockManager::from_env()?),
        None => {
            eprintln!("LOCK_URL isn't set, so these locks don't exclude other processes");
            Ok(LockManager::memory())
        }
    }
}
