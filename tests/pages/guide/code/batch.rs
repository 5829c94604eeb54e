//! The batch of the guide to jobs.

use lockruntime::distributed_lock;

use super::{Failure, JobRun, bank};

// Begin jobs.md
pub(super) async fn pay_all(run: &JobRun, due: &[u64]) -> Result<(), Failure> {
    use futures_util::{FutureExt, future::join_all};

    let mut outcome = Ok(());
    for batch in due.chunks(4) {
        if run.should_stop() {
            break;
        }
        // A panic or `try_join_all` would drop the other payments midway.
        let payouts = batch
            .iter()
            .map(|id| std::panic::AssertUnwindSafe(pay_out(*id)).catch_unwind());
        for (id, paid) in batch.iter().zip(join_all(payouts).await) {
            if let Err(error) = paid.unwrap_or_else(|_| Err("it panicked".into())) {
                eprintln!("payout {id} failed: {error:#}");
                outcome = Err(error);
            }
        }
    }
    outcome
}

#[distributed_lock(
    key = "payout:<id>",
    once = "30d",
    on_interrupted = "run",
    wait = "3s",
    max_hold = "10s"
)]
async fn pay_out(id: u64) -> Result<(), Failure> {
    lockruntime::start_effect();
    bank::transfer(id, &format!("payout:{id}")).await // with the bank's idempotency key
}
// End jobs.md
