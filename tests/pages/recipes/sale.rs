//! "A flash sale": the page's statement on a real PostgreSQL, and its advice for a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use lockruntime::testing::TestLocks;
use tests::postgres::{DATABASE, PostgresServer};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{CROWD, SALE_RECIPE};

#[test]
fn the_statement_sells_each_item_once() {
    let (_, rest) = SALE_RECIPE.split_once("```sql").unwrap();
    let (statement, _) = rest.split_once("```").unwrap();
    let server = PostgresServer::start(&[]);
    let mut sql = server.sql(DATABASE);
    sql.run("CREATE TABLE items (id int PRIMARY KEY, stock int)");
    sql.run("INSERT INTO items VALUES (1, 100), (2, 100)");
    let buyers: Vec<_> = (0..20)
        .map(|_| {
            let mut sql = server.sql(DATABASE);
            sql.run(&format!("PREPARE buy (int) AS {statement} RETURNING id"));
            std::thread::spawn(move || (0..50).flat_map(|_| sql.run("EXECUTE buy (1)")).count())
        })
        .collect();
    let sold: usize = buyers.into_iter().map(|it| it.join().unwrap()).sum();
    assert_eq!(sold, 100);
    assert_eq!(sql.run("SELECT stock FROM items ORDER BY id"), ["0", "100"]);
}

#[tokio::test(start_paused = true)]
async fn with_a_mutex_in_front_only_one_buyer_in_each_instance_finds_no_stock_under_the_lock() {
    let first = TestLocks::new();
    let processes = [first.another_process(), first];
    let instances = processes
        .each_ref()
        .map(|it| (it.manager(), Arc::new(Mutex::new(None))));
    let stock = Arc::new(AtomicUsize::new(100));
    let turns = Arc::new(AtomicUsize::new(0));
    let mut buyers = JoinSet::new();
    for (locks, sold_out_at) in instances.iter().cycle().take(CROWD) {
        let locks = (*locks).clone();
        let sold_out_at = Arc::clone(sold_out_at);
        let stock = Arc::clone(&stock);
        let turns = Arc::clone(&turns);
        buyers.spawn(async move {
            let mut sold_out_at = sold_out_at.lock().await;
            if sold_out_at.is_some_and(|at: Instant| at.elapsed() < Duration::from_secs(1)) {
                return false;
            }
            let buy = async || {
                turns.fetch_add(1, SeqCst);
                let left = stock.load(SeqCst);
                sleep(Duration::from_millis(20)).await;
                stock.store(left.saturating_sub(1), SeqCst);
                left > 0
            };
            let has_bought = locks.lock("item").max_waiters(1).run(buy).await.unwrap();
            if !has_bought {
                *sold_out_at = Some(Instant::now());
            }
            has_bought
        });
    }
    let answers = buyers.join_all().await;
    assert_eq!(
        answers.iter().filter(|has_bought| **has_bought).count(),
        100
    );
    assert_eq!(turns.load(SeqCst), 102);
}
