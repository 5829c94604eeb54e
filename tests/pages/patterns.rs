//! The recipes for semaphores and read-write locks. The database and the files are imitated.

use std::collections::HashMap;

use futures_util::future::{join_all, try_join_all};
use lockruntime::testing::TestLocks;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

// Begin recipes.md
use lockruntime::distributed_lock;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(key = "export", permits = 3, wait = "20s")]
async fn export_orders(db: &Database, shop: u64) -> Result<String, Failure> {
    let orders = db.read_all_orders(shop).await?;
    Ok(orders.join("\n"))
}
// End recipes.md

// Begin read_write.md
// On the page: use lockruntime::distributed_lock; type Failure = Box<dyn std::error::Error + Send + Sync>;

#[distributed_lock(key = "catalog:<shop>", access = "read", wait = "30s")]
async fn read_catalog(files: &Files, shop: u64) -> Result<Catalog, Failure> {
    let products = files.get(shop, "products.json").await?;
    let prices = files.get(shop, "prices.json").await?;
    Ok(Catalog { products, prices })
}

#[distributed_lock(key = "catalog:<shop>", access = "write", wait = "10s")]
async fn publish_catalog(files: &Files, shop: u64, catalog: Catalog) -> Result<(), Failure> {
    files.put(shop, "products.json", catalog.products).await?;
    files.put(shop, "prices.json", catalog.prices).await
}
// End read_write.md

// Begin several_permits.md
use std::time::Duration;

use lockruntime::{LockError, LockManager};

async fn export_all_shops(locks: &LockManager, db: &Database) -> Result<String, Failure> {
    let wait = Duration::from_secs(20);
    let permit = || locks.lock("export").permits(3).wait(wait).acquire();
    let take_both = async || Ok::<_, LockError>((permit().await?, permit().await?));
    let collecting = locks.lock("collect:export").wait(wait);
    let (first, second) = collecting.run(take_both).await??;
    // A guard doesn't cancel your code when its permit is lost.
    tokio::select! {
        biased;
        reason = first.lost() => Err(format!("lost a permit: {reason}").into()),
        reason = second.lost() => Err(format!("lost a permit: {reason}").into()),
        orders = db.read_all_shops() => Ok(orders?.join("\n")),
    }
}
// End several_permits.md

const SECOND: Duration = Duration::from_secs(1);

/// Reading all shops takes this many seconds.
struct Database(u32);

impl Database {
    async fn read_all_orders(&self, _: u64) -> Result<Vec<String>, Failure> {
        sleep(SECOND * 15).await;
        Ok(Vec::new())
    }

    async fn read_all_shops(&self) -> Result<Vec<String>, Failure> {
        sleep(SECOND * self.0).await;
        Ok(Vec::new())
    }
}

struct Catalog {
    products: &'static str,
    prices: &'static str,
}

/// Each access takes a second, and a file that was never written says "old".
#[derive(Default)]
struct Files(Mutex<HashMap<&'static str, &'static str>>);

impl Files {
    async fn get(&self, _: u64, name: &str) -> Result<&'static str, Failure> {
        sleep(SECOND).await;
        Ok(self.0.lock().await.get(name).unwrap_or(&"old"))
    }

    async fn put(&self, _: u64, name: &'static str, text: &'static str) -> Result<(), Failure> {
        sleep(SECOND).await;
        self.0.lock().await.insert(name, text);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn three_exports_run_at_once_across_instances_and_the_rest_wait_or_give_up() {
    let first = TestLocks::new();
    let instances = [first.another_process(), first];
    let start = Instant::now();
    let export = async |instance: &TestLocks| {
        let result = instance
            .manager()
            .scope(export_orders(&Database(0), 1))
            .await;
        (start.elapsed().as_secs(), result.is_ok())
    };
    let mut ends = join_all(instances.iter().cycle().take(9).map(export)).await;
    ends.sort_unstable();
    assert_eq!(
        ends,
        [[(15, true); 3], [(20, false); 3], [(30, true); 3]].concat()
    );
}

#[tokio::test(start_paused = true)]
async fn readers_overlap_and_never_mix_old_and_new_files() {
    let reading = TestLocks::new();
    let writing = reading.another_process();
    let files = Files::default();
    let start = Instant::now();
    let read = async |delay: u64| {
        sleep(Duration::from_millis(delay)).await;
        let catalog = reading
            .manager()
            .scope(read_catalog(&files, 1))
            .await
            .unwrap();
        (start.elapsed().as_secs(), catalog.products, catalog.prices)
    };
    let write = async {
        sleep(Duration::from_millis(200)).await;
        let catalog = Catalog {
            products: "new",
            prices: "new",
        };
        writing
            .manager()
            .scope(publish_catalog(&files, 1, catalog))
            .await
            .unwrap();
    };
    let (reads, ()) = tokio::join!(join_all([0, 100, 300].map(read)), write);
    assert_eq!(
        reads,
        [(2, "old", "old"), (2, "old", "old"), (6, "new", "new")]
    );
}

async fn count_permits(locks: &LockManager) -> usize {
    let snapshot = locks.snapshot("export").await.unwrap();
    snapshot.held.iter().count() + snapshot.other_holders.len()
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_counts_the_permits_in_use() {
    let locks = TestLocks::new();
    let mut guards = Vec::new();
    for expected in 0..3 {
        assert_eq!(count_permits(locks.manager()).await, expected);
        let request = locks.manager().lock("export").permits(3);
        guards.push(request.acquire().await.unwrap());
    }
    assert_eq!(count_permits(locks.manager()).await, guards.len());
}

#[tokio::test(start_paused = true)]
async fn jobs_that_need_two_permits_take_turns_instead_of_deadlocking() {
    let first = TestLocks::new();
    let instances = [first.another_process(), first];
    // While the key is held, every job gets to ask for its first permit before any has one.
    let request = instances[0].manager().lock("export");
    let blocker = request.acquire().await.unwrap();
    let start = Instant::now();
    let spawn_job = |instance: &TestLocks| {
        let locks = instance.manager().clone();
        tokio::spawn(async move {
            let result = export_all_shops(&locks, &Database(2)).await;
            (start.elapsed().as_secs(), result.is_ok())
        })
    };
    let jobs: Vec<_> = instances.iter().cycle().take(8).map(spawn_job).collect();
    sleep(SECOND).await;
    drop(blocker);
    let mut ends = try_join_all(jobs).await.unwrap();
    ends.sort_unstable();
    assert_eq!(ends, [3, 5, 7, 9, 11, 13, 15, 17].map(|end| (end, true)));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_times_out_or_is_dropped_frees_its_first_permit() {
    let locks = TestLocks::new();
    let locks = locks.manager();
    let permit = || locks.lock("export").permits(3).acquire();
    let _others = (permit().await.unwrap(), permit().await.unwrap());
    for (patience, times_out) in [(5, false), (60, true)] {
        let job = timeout(SECOND * patience, export_all_shops(locks, &Database(2)));
        let count_meanwhile = async {
            sleep(SECOND).await;
            count_permits(locks).await
        };
        let (result, meanwhile) = tokio::join!(job, count_meanwhile);
        assert_eq!(result.is_ok_and(|result| result.is_err()), times_out);
        sleep(SECOND).await;
        assert_eq!((meanwhile, count_permits(locks).await), (3, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_stops_when_it_loses_its_permits() {
    let locks = TestLocks::new();
    let lose = async {
        sleep(SECOND).await;
        locks.forget("export");
    };
    let (result, ()) = tokio::join!(export_all_shops(locks.manager(), &Database(60)), lose);
    assert!(result.unwrap_err().to_string().starts_with("lost a permit"));
}

#[tokio::test(start_paused = true)]
async fn a_writers_wait_ends_the_deadlock_of_an_upgrade_and_of_a_second_read() {
    let locks = TestLocks::new();
    let locks = locks.manager();
    let files = Files::default();
    let _guard = locks.lock("catalog:1").read().acquire().await.unwrap();
    let start = Instant::now();
    let catalog = Catalog {
        products: "new",
        prices: "new",
    };
    let read_again = async {
        sleep(SECOND).await;
        read_catalog(&files, 1).await
    };
    let both = async { tokio::join!(publish_catalog(&files, 1, catalog), read_again) };
    let ended = timeout(SECOND * 600, locks.scope(both)).await;
    let (written, read) = ended.expect("the writer gives up");
    let error = written.unwrap_err().downcast::<LockError>().unwrap();
    assert!(matches!(*error, LockError::WaitTimedOut { .. }), "{error}");
    assert_eq!(read.unwrap().products, "old");
    assert_eq!(start.elapsed().as_secs(), 12);
}

#[tokio::test(start_paused = true)]
async fn a_readers_wait_ends_its_deadlock_under_a_write_guard_and_a_nested_read_has_none() {
    let locks = TestLocks::new();
    let locks = locks.manager();
    let files = Files::default();
    let read = || timeout(SECOND * 600, locks.scope(read_catalog(&files, 1)));
    let guard = locks.lock("catalog:1").write().acquire().await.unwrap();
    let ended = read().await.expect("the reader gives up");
    let error = ended.err().unwrap().downcast::<LockError>().unwrap();
    assert!(matches!(*error, LockError::WaitTimedOut { .. }), "{error}");
    drop(guard);

    let nested = locks.lock("catalog:1").write().run(async || read().await);
    assert_eq!(nested.await.unwrap().unwrap().unwrap().products, "old");
}

#[test]
fn the_count_of_permits_is_tested() {
    let count = "snapshot.held.iter().count() + snapshot.other_holders.len()";
    assert!(
        include_str!("../../lockruntime/src/docs/guide/recipes.md").contains(&format!("`{count}`"))
    );
    assert!(include_str!("patterns.rs").contains(&format!("    {count}\n}}")));
}

#[test]
fn the_code_of_the_recipes_is_tested() {
    for recipe in ["read_write", "several_permits"] {
        tests::page::Page::read(&format!("examples/recipes/{recipe}.md"))
            .file("tests/pages/patterns.rs")
            .assert_same();
    }
}
