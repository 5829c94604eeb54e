//! The shop's rows. Each method checks and writes them atomically.

use lockruntime::{FencingToken, LockManager};
use sqlx::{PgPool, query, query_as, query_scalar};

use crate::bank::Bank;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
pub struct Shop {
    pub db: PgPool,
    pub bank: Bank,
    /// The manager that the annotated functions use too.
    pub locks: LockManager,
}

impl Shop {
    /// Holds a seat, which needs no lock. The client chooses `id`, so its retry holds no second one.
    pub async fn hold(&self, user: u64, id: u64, show: u64) -> Result<(), Error> {
        let [user, id, show] = [user, id, show].map(u64::cast_signed);
        let mut tx = self.db.begin().await?;
        let insert = query(
            "INSERT INTO orders (id, buyer, show) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
        );
        let inserted = insert
            .bind(id)
            .bind(user)
            .bind(show)
            .execute(&mut *tx)
            .await?;
        if inserted.rows_affected() == 0 {
            let own = query(
                "SELECT FROM orders WHERE id = $1 AND buyer = $2 AND show = $3 AND state <> 'cancelled'",
            );
            let own = own
                .bind(id)
                .bind(user)
                .bind(show)
                .fetch_optional(&mut *tx)
                .await?;
            return own.map(drop).ok_or_else(|| "this id is used up".into());
        }
        let take = query("UPDATE shows SET seats = seats - 1 WHERE id = $1 AND seats > 0");
        if take.bind(show).execute(&mut *tx).await?.rows_affected() == 0 {
            return Err("the show is sold out".into());
        }
        Ok(tx.commit().await?)
    }

    /// Returns the price of an order that this user holds. The token keeps out the late write of a
    /// cancellation that has lost its lock, or whose client has disconnected.
    pub async fn start_payment(
        &self,
        user: u64,
        id: u64,
        token: FencingToken,
    ) -> Result<u64, Error> {
        let start = query_scalar(
            "UPDATE orders SET token = $3 WHERE id = $1 AND buyer = $2 AND state = 'held' AND token <= $3
             RETURNING (SELECT cents FROM shows WHERE shows.id = orders.show)",
        );
        let start = start
            .bind(id.cast_signed())
            .bind(user.cast_signed())
            .bind(token.as_i64());
        let cents: Option<i64> = start.fetch_optional(&self.db).await?;
        Ok(cents.ok_or("you hold no such order")?.try_into()?)
    }

    /// This is safe to repeat, because the payment and its webhook both call it.
    pub async fn set_paid(&self, id: u64) -> Result<(), Error> {
        let pay = query("UPDATE orders SET state = 'paid' WHERE id = $1 AND state <> 'cancelled'");
        if pay
            .bind(id.cast_signed())
            .execute(&self.db)
            .await?
            .rows_affected()
            == 0
        {
            // The caller's error may only reach the bank.
            tracing::error!(id, "the order was charged, but has no seat; refund it");
            return Err("the order has no seat".into());
        }
        Ok(())
    }

    /// Cancels an order that this user holds, unless a later holder of its lock has started to pay.
    pub async fn free_seat(&self, user: u64, id: u64, token: FencingToken) -> Result<(), Error> {
        let [user, id] = [user, id].map(u64::cast_signed);
        let free = query(
            "WITH cancelled AS (
                 UPDATE orders SET state = 'cancelled'
                 WHERE id = $1 AND buyer = $2 AND state = 'held' AND token <= $3 RETURNING show)
             UPDATE shows SET seats = seats + 1 WHERE id IN (SELECT show FROM cancelled)",
        );
        free.bind(id)
            .bind(user)
            .bind(token.as_i64())
            .execute(&self.db)
            .await?;
        // This also lets the retry of a cancellation succeed.
        let check =
            query("SELECT FROM orders WHERE id = $1 AND buyer = $2 AND state = 'cancelled'");
        let cancelled = check.bind(id).bind(user).fetch_optional(&self.db).await?;
        cancelled
            .map(drop)
            .ok_or_else(|| "you hold no such order".into())
    }

    /// The user and the id of each hold that has expired.
    pub async fn list_expired(&self) -> Result<Vec<(u64, u64)>, Error> {
        let list =
            query_as("SELECT buyer, id FROM orders WHERE state = 'held' AND expires < now()");
        let rows: Vec<(i64, i64)> = list.fetch_all(&self.db).await?;
        Ok(rows
            .into_iter()
            .map(|(user, id)| (user.cast_unsigned(), id.cast_unsigned()))
            .collect())
    }
}
