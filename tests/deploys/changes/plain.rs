//! Changes of a lock without `once`, judged by its number of holders in virtual time.

use std::cell::Cell;

use futures_util::future::join_all;
use lockruntime::testing::TestLocks;
use lockruntime::{LockError, LockManager, distributed_lock};
use tokio::time::{sleep, timeout};

use super::Version::{Middle, New, Old};
use super::{Ending, Failure, SECOND, list_cases};

#[derive(Default)]
struct Work {
    holders: Cell<u32>,
    most: Cell<u32>,
    fails_next: Cell<bool>,
}

struct Holder<'a>(&'a Work);

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        self.0.holders.update(|count| count - 1);
    }
}

impl Work {
    async fn run(&self) -> Result<(), Failure> {
        let fails = self.fails_next.take();
        let _holder = Holder(self);
        self.holders.update(|count| count + 1);
        self.most.update(|most| most.max(self.holders.get()));
        sleep(SECOND).await;
        if fails {
            Err("declined".into())
        } else {
            Ok(())
        }
    }
}

/// Starts one call of the first version with this ending, and then eight calls of each version,
/// which must all succeed. Returns the greatest number of holders.
async fn count_holders<V: Copy>(
    (first, ending, second): (V, Ending, V),
    call: impl AsyncFn(V, &Work) -> Result<(), Failure>,
) -> u32 {
    let locks = TestLocks::new();
    let work = &Work::default();
    let call = &call;
    work.fails_next.set(ending == Ending::Decline);
    let disturbed = async {
        let is_cut_off = matches!(ending, Ending::Timeout | Ending::Crash);
        let limit = if is_cut_off { SECOND / 2 } else { SECOND * 2 };
        let outcome = timeout(limit, locks.manager().scope(call(first, work))).await;
        assert_eq!(matches!(outcome, Ok(Ok(()))), ending == Ending::Success);
        if ending == Ending::Crash {
            locks.cut();
        }
    };
    let versions = [second, first].repeat(8).into_iter().zip(1..);
    let load = versions.map(|(version, place)| {
        let process = locks.another_process();
        async move {
            sleep(SECOND / 100 * place).await;
            process.manager().scope(call(version, work)).await.unwrap();
        }
    });
    tokio::join!(disturbed, join_all(load));
    work.most.get()
}

fn current_locks() -> LockManager {
    LockManager::current().unwrap()
}

// Begin key_changes.md
#[distributed_lock(key = "slip:<id>", wait = "1m", allow(lower_first))]
#[distributed_lock(key = "boleto:<id>")]
// End key_changes.md
async fn update_with_two_attributes(id: u64, work: &Work) -> Result<(), Failure> {
    work.run().await
}

#[tokio::test(start_paused = true)]
async fn an_attribute_for_each_key_excludes_old_and_new_holders() {
    let call = async |version, work: &Work| match version {
        Old => current_locks().lock("boleto:42").run(|| work.run()).await?,
        Middle => update_with_two_attributes(42, work).await,
        New => current_locks().lock("slip:42").run(|| work.run()).await?,
    };
    for case in list_cases() {
        assert_eq!(count_holders(case, call).await, 1, "{case:?}");
    }
}

// Begin key_changes.md
#[distributed_lock(key = "scanner:v2", permits = 2, wait = "30s", allow(lower_first))]
#[distributed_lock(key = "scanner", permits = 5, wait = "30s")]
// End key_changes.md
async fn scan(work: &Work) -> Result<(), Failure> {
    work.run().await
}

async fn scan_with_one_key(key: &str, permits: u32, work: &Work) -> Result<(), Failure> {
    current_locks()
        .lock(lockruntime::raw(key))
        .permits(permits)
        .run(|| work.run())
        .await?
}

#[tokio::test(start_paused = true)]
async fn two_attributes_change_the_permits_without_extra_holders_or_failures() {
    let call = async |version, work: &Work| match version {
        Old => scan_with_one_key("scanner", 5, work).await,
        Middle => scan(work).await,
        New => scan_with_one_key("scanner:v2", 2, work).await,
    };
    for case @ (first, _, second) in list_cases() {
        let allowed = if first == Old || second == Old {
            3..=5
        } else {
            2..=2
        };
        let holders = count_holders(case, call).await;
        assert!(allowed.contains(&holders), "{holders} holders in {case:?}");
    }
    assert_eq!(count_holders((Old, Ending::Success, New), call).await, 7);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_by_the_upper_attribute_counts_as_stopped_half_way() {
    let locks = TestLocks::new();
    let work = Work::default();
    let _guard = locks.manager().lock("scanner:v2").acquire().await.unwrap();
    let error = locks.manager().scope(scan(&work)).await.unwrap_err();
    assert!(error.downcast::<LockError>().unwrap().is_inner());
    assert_eq!(work.most.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn other_permits_on_the_same_key_point_to_the_page() {
    let locks = TestLocks::new();
    let request = locks.manager().lock("scanner");
    let _guard = request.clone().permits(5).acquire().await.unwrap();
    let error = request.permits(2).acquire().await.unwrap_err();
    assert!(
        error.to_string().contains("`guide::key_changes`"),
        "{error}"
    );
}

#[distributed_lock(key = "boleto:<id>", wait = "1m", manager = new_locks, allow(lower_first))]
#[distributed_lock(key = "boleto:<id>")]
async fn update_on_both(new_locks: &LockManager, id: u64, work: &Work) -> Result<(), Failure> {
    work.run().await
}

#[tokio::test(start_paused = true)]
async fn an_attribute_for_each_manager_excludes_the_holders_on_both_backends() {
    for case in list_cases() {
        let new = TestLocks::new();
        let call = async |version, work: &Work| match version {
            Old => current_locks().lock("boleto:42").run(|| work.run()).await?,
            Middle => update_on_both(new.manager(), 42, work).await,
            New => new.manager().lock("boleto:42").run(|| work.run()).await?,
        };
        assert_eq!(count_holders(case, call).await, 1, "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_plain_lock_and_one_with_other_options_exclude_each_other() {
    let old = TestLocks::new();
    let new = old.another_process();
    let plain = old.manager().lock("report");
    let request = || new.manager().lock("report");
    for changed in [
        request().lease(SECOND),
        request().permits(3),
        request().read(),
    ] {
        for (holder, rival) in [(&plain, &changed), (&changed, &plain)] {
            let guard = holder.clone().acquire().await.unwrap();
            let queued = rival.clone().wait(SECOND * 90).acquire().await;
            assert!(queued.unwrap_err().is_busy());
            assert!(rival.clone().try_acquire().await.unwrap_err().is_busy());
            assert!(rival.clone().acquire_or_skip().await.unwrap().is_none());
            guard.release().await.unwrap();
        }
    }
}
