//! What the README, the guides and the page on testing show of `within` and `transaction`, taken from their text.

use lockruntime::LockManager;
use tests_postgres::{execute, pool};

use crate::bank::SERVERS;

include!(concat!(env!("OUT_DIR"), "/guide_sqlx.rs"));
include!(concat!(env!("OUT_DIR"), "/testing.rs"));

const TESTING: &str = include_str!("../../lockruntime/src/docs/testing.md");

/// A new database with only the table `ledger`, as `#[sqlx::test]` makes it.
async fn database(name: &str) -> (String, PgPool) {
    SERVERS.postgres.create(name, "read committed").await;
    let url = SERVERS.postgres.url("postgres", name);
    execute(&url, "CREATE TABLE ledger (id bigserial, boleto bigint)").await;
    let db = pool(&url, 2);
    (url, db)
}

async fn rows(db: &PgPool) -> Vec<i64> {
    let ids = sqlx::query_scalar("SELECT id FROM ledger");
    ids.fetch_all(db).await.unwrap()
}

#[tokio::test]
async fn a_test_that_empties_its_table_pays_again_only_after_forgetting_the_result() {
    let (url, db) = database("page_on_testing").await;
    pays_once(db.clone()).await;
    assert_eq!(rows(&db).await, [1]);

    let locks = LockManager::memory();
    execute(&url, "TRUNCATE ledger").await;
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 1);
    assert!(rows(&db).await.is_empty());

    assert!(locks.forget_result_in(&db, "boleto:42").await.unwrap());
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 2);

    let (_, sql) = TESTING.split_once("```sql").unwrap();
    execute(&url, sql.split_once("```").unwrap().0).await;
    assert_eq!(locks.scope(pay(&db, 42)).await.unwrap(), 3);
    assert_eq!(rows(&db).await, [3]);
}

#[test]
fn each_install_line_keeps_the_warnings_and_all_commands_of_lockctl() {
    let manifest = include_str!("../../lockruntime/Cargo.toml");
    let defaults = manifest.lines().find(|line| line.starts_with("default ="));
    assert!(defaults.unwrap().contains("tracing"));
    let pages = [
        include_str!("../../README.md"),
        include_str!("../../lockruntime/README.pt-BR.md"),
        include_str!("../../lockruntime/src/docs/guide/within.md"),
        include_str!("../../lockruntime/src/docs/settings.md"),
    ];
    for (words, feature) in [
        ("--no-default-features", "tracing"),
        ("cargo install", "sqlx-0_9"),
    ] {
        let commands = pages.iter().flat_map(|page| page.split(['`', '\n']));
        let commands = Vec::from_iter(commands.filter(|command| command.contains(words)));
        assert!(!commands.is_empty(), "{words}");
        for command in commands {
            assert!(command.contains(feature), "{command}");
        }
    }
}

mod readme {
    use lockruntime::distributed_lock;

    include!(concat!(env!("OUT_DIR"), "/readme_within.rs"));

    #[tokio::test]
    async fn its_function_books_once_with_only_the_short_file() {
        let (url, db) = super::database("readme").await;
        tests_postgres::execute(&url, lockruntime::schema::WITHIN).await;
        for _ in 0..2 {
            let mut tx = db.begin().await.unwrap();
            assert_eq!(book(&mut tx, 42).await.unwrap(), 1);
            tx.commit().await.unwrap();
        }
        assert_eq!(super::rows(&db).await, [1]);
    }
}
