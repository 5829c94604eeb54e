//! An outcome that can mean "nothing was done" draws a warning if it is dropped.
//! Mistakes: 3.
#![deny(unused_must_use)]

use lockruntime::{FoundResult, LockError, LockManager, OwnerToken, RequestFingerprint, Resolution};

pub async fn drops(locks: &LockManager, found: FoundResult<u64>, owner: OwnerToken) -> Result<(), LockError> {
    locks.resolve("a", async || Ok::<_, LockError>(Resolution::Done(1))).await??;
    found.compare_fingerprint(&RequestFingerprint::of(&1))?;
    locks.evict("a", owner).await?;
    Ok(())
}

fn main() {}
