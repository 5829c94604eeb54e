//! The service of `examples/boletos`, with shorter times. Its argument is a framework or `moving`.

#![expect(unreachable_pub, reason = "the files are those of the guide")]

#[path = "../../../../examples/boletos/actix_routes.rs"]
mod actix_routes;
#[path = "../../../../examples/boletos/axum_routes.rs"]
mod axum_routes;
#[path = "../../../../examples/boletos/bank.rs"]
mod bank;
mod moving;
mod on_actix;
mod on_axum;
mod payments;
#[path = "../code/reconcile.rs"]
mod reconcile;

use std::time::Duration;

use bank::{Bank, BankError, Receipt};

/// The lease is short, because a test has to outlast those of the processes that it kills.
const LEASE: Duration = Duration::from_secs(4);

/// Makes the job run every second.
fn seconds(count: u32) -> Duration {
    Duration::from_secs(1) * count / 60
}

impl Bank {
    /// This service has no rows for the job to save.
    async fn save(&self, _: &Receipt) -> Result<(), BankError> {
        Ok(())
    }
}

fn main() -> Result<(), BankError> {
    match std::env::args().nth(1).as_deref() {
        Some("axum") => on_axum::main(),
        Some("actix") => on_actix::main(),
        Some("moving") => moving::main(),
        other => Err(format!("there is no service {other:?}").into()),
    }
}
