//! The SQL in the documentation of `FencingToken`, taken from its text.

use sqlx::{AssertSqlSafe, PgPool};

use crate::bank::Bank;

const SOURCE: &str = include_str!("../../../lockruntime/src/token.rs");

/// The one-line block of SQL that begins with these words.
fn statement(start: &str) -> AssertSqlSafe<&'static str> {
    let mut blocks = SOURCE.split("```sql\n/// ").skip(1);
    let block = blocks.find(|block| block.starts_with(start)).unwrap();
    AssertSqlSafe(block.lines().next().unwrap())
}

async fn read(db: &PgPool, id: i64, token: i64) -> Option<i64> {
    let read = sqlx::query_scalar(statement("UPDATE account SET token"));
    read.bind(id).bind(token).fetch_optional(db).await.unwrap()
}

/// Writes both balances, or neither.
async fn write(db: &PgPool, balances: [(i64, i64); 2], token: i64) -> bool {
    let mut tx = db.begin().await.unwrap();
    for (id, balance) in balances {
        let write = sqlx::query(statement("UPDATE account SET balance"));
        let written = write.bind(id).bind(token).bind(balance).execute(&mut *tx);
        if written.await.unwrap().rows_affected() == 0 {
            tx.rollback().await.unwrap();
            return false;
        }
    }
    tx.commit().await.unwrap();
    true
}

/// Transfer A moves 100 from account 1 to 2, and loses its lock. B moves 100 from 2 to 3. Each reads twice and writes once, in every order.
#[tokio::test]
async fn reading_and_then_writing_keeps_the_sum_in_every_order() {
    let bank = Bank::new();
    let db = &bank.admin;
    bank.sql(statement("CREATE TABLE account").0).await;
    let orders = (0..64_u8).filter(|order| order.count_ones() == 3);
    for order in orders {
        bank.sql("DELETE FROM account; INSERT INTO account (id, balance) VALUES (1, 100), (2, 100), (3, 100)").await;
        let (mut seen, mut wrote) = ([vec![], vec![]], [false; 2]);
        for step in 0..6 {
            let who = usize::from(order >> step & 1);
            let (from, to, token) = [(1, 2, 10), (2, 3, 20)][who];
            match seen[who][..] {
                [] => seen[who].push(read(db, from, token).await),
                [_] => seen[who].push(read(db, to, token).await),
                [Some(payer), Some(payee)] => {
                    wrote[who] = write(db, [(from, payer - 100), (to, payee + 100)], token).await
                }
                _ => {}
            }
        }
        let balances = sqlx::query_scalar::<_, i64>("SELECT balance FROM account ORDER BY id");
        let expected = if wrote[0] {
            [0, 100, 200]
        } else {
            [100, 0, 200]
        };
        assert_eq!(
            balances.fetch_all(db).await.unwrap(),
            expected,
            "order {order:06b}"
        );
    }
}
