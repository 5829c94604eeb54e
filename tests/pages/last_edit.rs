//! The recipe that rebuilds a search document. The table and the search engine are imitated.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use lockruntime::{LockManager, distributed_lock};
use tests::page::Page;
use tokio::time::{sleep, timeout};

type Failure = Box<dyn std::error::Error + Send + Sync>;

// Begin search_document.md
async fn edit(state: AppState, id: u64, text: String) -> Result<(), Failure> {
    // A disconnect drops a handler, even while its edit commits, but not a task.
    let task = tokio::spawn(state.locks.clone().scope(async move {
        state.save_edit(id, text).await?;
        let log = move |error| eprintln!("reindexing {id}: {error:#}");
        let rebuild = state.locks.scope(reindex(state.clone(), id));
        tokio::spawn(async move { rebuild.await.map_err(log) });
        Ok(())
    }));
    task.await?
}

#[distributed_lock(key = "search:<id>")]
async fn reindex(state: AppState, id: u64) -> Result<(), Failure> {
    let row = state.read_row(id).await?;
    if row.indexed_version < row.version {
        state.write_document(&row).await?;
        state.save_indexed_version(id, row.version).await?;
    }
    Ok(())
}
// End search_document.md

#[distributed_lock(key = "search:<id>", mode = "skip")]
async fn reindex_or_skip(state: AppState, id: u64) -> Result<(), Failure> {
    reindex(state, id).await
}

#[derive(Clone)]
struct AppState {
    locks: LockManager,
    world: Arc<World>,
}

#[derive(Default)]
struct World {
    version: AtomicU64,
    indexed_version: AtomicU64,
    /// The version that the search engine has.
    document: AtomicU64,
    rebuilds: AtomicU64,
}

struct Row {
    version: u64,
    indexed_version: u64,
}

impl AppState {
    /// The database commits before it replies.
    async fn save_edit(&self, _: u64, _: String) -> Result<(), Failure> {
        self.world.version.fetch_add(1, SeqCst);
        sleep(Duration::from_millis(20)).await;
        Ok(())
    }

    async fn read_row(&self, _: u64) -> Result<Row, Failure> {
        Ok(Row {
            version: self.world.version.load(SeqCst),
            indexed_version: self.world.indexed_version.load(SeqCst),
        })
    }

    async fn write_document(&self, row: &Row) -> Result<(), Failure> {
        self.world.rebuilds.fetch_add(1, SeqCst);
        sleep(Duration::from_secs(1)).await;
        self.world.document.store(row.version, SeqCst);
        Ok(())
    }

    async fn save_indexed_version(&self, _: u64, version: u64) -> Result<(), Failure> {
        self.world.indexed_version.store(version, SeqCst);
        Ok(())
    }
}

/// Edits once, and then ten times during the rebuild, on two instances. Returns the version of the
/// document, and the number of rebuilds.
async fn edit_during_a_rebuild(edit: impl AsyncFn(AppState)) -> (u64, u64) {
    let first = TestLocks::new();
    let instances = [first.another_process(), first];
    let world = Arc::new(World::default());
    for instance in instances.iter().cycle().take(11) {
        let state = AppState {
            locks: instance.manager().clone(),
            world: Arc::clone(&world),
        };
        edit(state).await;
        sleep(Duration::from_millis(50)).await;
    }
    sleep(Duration::from_secs(60)).await;
    (world.document.load(SeqCst), world.rebuilds.load(SeqCst))
}

#[tokio::test(start_paused = true)]
async fn one_further_rebuild_indexes_ten_edits() {
    let connected = async |state| edit(state, 1, String::new()).await.unwrap();
    assert_eq!(edit_during_a_rebuild(connected).await, (11, 2));
}

#[tokio::test(start_paused = true)]
async fn edits_are_indexed_although_their_clients_disconnect_during_the_commit() {
    let disconnecting = async |state| {
        let handler = edit(state, 1, String::new());
        let reply = timeout(Duration::from_millis(10), handler).await;
        reply.unwrap_err();
    };
    assert_eq!(edit_during_a_rebuild(disconnecting).await, (11, 2));
}

#[tokio::test(start_paused = true)]
async fn skip_mode_loses_those_edits() {
    let skipping = async |state: AppState| {
        state.save_edit(1, String::new()).await.unwrap();
        tokio::spawn(state.locks.scope(reindex_or_skip(state.clone(), 1)));
    };
    assert_eq!(edit_during_a_rebuild(skipping).await, (1, 1));
}

#[test]
fn the_code_of_the_recipe_is_tested() {
    Page::read("examples/recipes/search_document.md")
        .file("tests/pages/last_edit.rs")
        .assert_same();
}
