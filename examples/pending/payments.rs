//! Payments as rows. A row goes from `New` to `Sent`, and then to `Paid`, `Failed` or `Returned`.
//!
//! 1. A row and its account's balance change in one statement.
//! 2. `Sent` commits before the bank hears anything, and no row returns to `New`. So each row is
//!    sent at most once, even without the lock.
//! 3. The bank's answers only move a row forward. "Paid" for a failed row, or "failed" for a paid
//!    one, starts a dispute, which only a person ends. Any answer for a returned row, and "pending"
//!    for a finished one, is ignored, because it looks like an outdated answer.
//!
//! Any future here can be dropped. At worst, that leaves a `Sent` row that the bank never got.

use lockruntime::{LockError, distributed_lock};
use sqlx::{PgExecutor, PgPool, query, query_as, query_scalar};

use super::bank::{Bank, Order, Status};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    New,
    Sent,
    Paid,
    Failed,
    Returned,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Sent => "sent",
            Self::Paid => "paid",
            Self::Failed => "failed",
            Self::Returned => "returned",
        }
    }

    fn parse(name: &str) -> sqlx::Result<Self> {
        let all = [
            Self::New,
            Self::Sent,
            Self::Paid,
            Self::Failed,
            Self::Returned,
        ];
        let state = all.into_iter().find(|state| state.name() == name);
        state.ok_or_else(|| sqlx::Error::Decode(format!("unknown state {name}").into()))
    }

    fn is_debited(self) -> bool {
        matches!(self, Self::New | Self::Sent | Self::Paid)
    }
}

/// Clients see these messages, so none of them includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum PayError {
    #[error("the amount must be positive, and a barcode must have 44 digits")]
    InvalidOrder,
    #[error("this key belongs to another request")]
    OtherRequest,
    #[error("the balance is too low")]
    LowBalance,
    #[error("an open, paid or disputed payment blocks this one")]
    Blocked,
    #[error("this decision doesn't fit the payment's current state")]
    DecisionRefused,
    #[error("there is no such account or payment")]
    NotFound,
    #[error("the bank gave no answer")]
    Bank(#[from] reqwest::Error),
    #[error("the database failed; retry with the same key")]
    Database(#[source] sqlx::Error),
    #[error("the payment's lock failed")]
    Lock(#[from] LockError),
}

impl From<sqlx::Error> for PayError {
    fn from(error: sqlx::Error) -> Self {
        match error.as_database_error().and_then(|it| it.constraint()) {
            Some("has_funds") => Self::LowBalance,
            Some("has_account") => Self::NotFound,
            Some("one_per_boleto") => Self::Blocked,
            _ => Self::Database(error),
        }
    }
}

pub struct Payment {
    pub state: State,
    account: i64,
    order: Order,
}

pub async fn load(db: &PgPool, id: &str) -> Result<Payment, PayError> {
    let select = query_as("SELECT state, account, barcode, cents FROM payments WHERE id = $1");
    let row: Option<(String, _, _, _)> = select.bind(id).fetch_optional(db).await?;
    let (state, account, barcode, cents) = row.ok_or(PayError::NotFound)?;
    Ok(Payment {
        state: State::parse(&state)?,
        account,
        order: Order { barcode, cents },
    })
}

/// Inserts a row, reserves its money, and returns its id. A retry gets the same id.
pub async fn create(
    db: &PgPool,
    account: i64,
    request: &str,
    order: &Order,
) -> Result<String, PayError> {
    // Another spelling of the same boleto would get past the unique index.
    let is_barcode = |text: &str| text.len() == 44 && text.bytes().all(|it| it.is_ascii_digit());
    if order.cents <= 0 || !order.barcode.as_deref().is_none_or(is_barcode) {
        return Err(PayError::InvalidOrder);
    }
    let insert = "
        WITH payment AS (
            INSERT INTO payments (account, request, barcode, cents)
            SELECT $1, $2, $3, $4 WHERE NOT is_blocked($1, $3)
            ON CONFLICT DO NOTHING RETURNING account, cents
        )
        UPDATE accounts SET balance = balance - cents FROM payment WHERE id = account";
    let insert = query(insert).bind(account).bind(request);
    let insert = insert.bind(&order.barcode).bind(order.cents);
    insert.execute(db).await?;

    let select = "SELECT id FROM payments WHERE account = $1 AND request = $2";
    let select = query_scalar(select).bind(account).bind(request);
    let id: String = select.fetch_optional(db).await?.ok_or(PayError::Blocked)?;
    if load(db, &id).await?.order != *order {
        return Err(PayError::OtherRequest);
    }
    Ok(id)
}

/// Takes a payment one step further. The webhook and the job call this. It doesn't wait for the
/// lock, because the bank may only answer a payment once its webhook has returned.
#[distributed_lock(key = "payment:<id>", mode = "reject")]
pub async fn advance(db: &PgPool, bank: &Bank, id: &str) -> Result<(), PayError> {
    if load(db, id).await?.state == State::New {
        return send_if_new(db, bank, id).await;
    }
    record(db, id, bank.find(id).await?).await
}

/// Requests call this directly. Inside `advance`, it shares that function's lock.
#[distributed_lock(key = "payment:<id>", wait = "2s")]
pub async fn send_if_new(db: &PgPool, bank: &Bank, id: &str) -> Result<(), PayError> {
    let payment = load(db, id).await?;
    // Only one caller ever wins this update, and it commits before the bank hears anything.
    let update = "UPDATE payments SET state = 'sent', changed_at = now()
        WHERE id = $1 AND state = 'new' AND NOT is_blocked(account, barcode)";
    if query(update).bind(id).execute(db).await?.rows_affected() == 1 {
        let status = bank.send(id, payment.account, &payment.order).await?;
        record(db, id, status).await?;
    }
    Ok(())
}

async fn record(db: &PgPool, id: &str, status: Status) -> Result<(), PayError> {
    loop {
        let state = load(db, id).await?.state;
        let next = match (state, status) {
            (State::Sent, Status::Pending) => return acknowledge(db, id).await,
            (State::Sent, Status::Paid) => State::Paid,
            (State::Sent, Status::Failed) => State::Failed,
            (State::Sent | State::Paid, Status::Returned) => State::Returned,
            (State::Failed, Status::Paid) | (State::Paid, Status::Failed) => {
                return start_dispute(db, id).await;
            }
            // "Not found" changes nothing, and neither does an answer that may be outdated.
            _ => return Ok(()),
        };
        if change_state(db, id, state, next).await? {
            return Ok(());
        }
    }
}

/// Records that the bank knows this payment, so that `needs_a_person` gives it more time.
async fn acknowledge(db: &PgPool, id: &str) -> Result<(), PayError> {
    let update = query("UPDATE payments SET is_acknowledged = true WHERE id = $1");
    update.bind(id).execute(db).await?;
    Ok(())
}

async fn start_dispute(db: &PgPool, id: &str) -> Result<(), PayError> {
    let update = query("UPDATE payments SET is_disputed = true WHERE id = $1");
    update.bind(id).execute(db).await?;
    Ok(())
}

/// Changes the row and the balance (invariant 1). Returns `false` if the row has left `from`.
async fn change_state(
    db: impl PgExecutor<'_>,
    id: &str,
    from: State,
    to: State,
) -> Result<bool, PayError> {
    let update = "
        WITH payment AS (
            UPDATE payments SET state = $3, changed_at = now() WHERE id = $1 AND state = $2
            RETURNING account, cents
        )
        UPDATE accounts SET balance = balance + $4 * cents FROM payment WHERE id = account";
    let sign = i64::from(from.is_debited()) - i64::from(to.is_debited());
    let update = query(update).bind(id).bind(from.name()).bind(to.name());
    Ok(update.bind(sign).execute(db).await?.rows_affected() == 1)
}

/// Records a person's decision about an open or disputed row, if it is still in the state `seen`.
/// Only choose `Failed` when the bank confirms that it will never pay this reference.
///
/// `Paid` debits a failed payment again, so it needs the balance, and no other open or paid row for
/// the boleto. If a boleto was paid twice, choose `Returned` for the disputed row, and claim that
/// money back from the payee.
pub async fn decide(db: &PgPool, id: &str, seen: State, next: State) -> Result<(), PayError> {
    if matches!(next, State::New | State::Sent) {
        return Err(PayError::DecisionRefused); // Invariant 2.
    }
    let mut tx = db.begin().await?;
    let update = "UPDATE payments SET is_disputed = false
        WHERE id = $1 AND (is_open OR is_disputed)";
    let updated = query(update).bind(id).execute(&mut *tx).await?;
    if updated.rows_affected() == 0 || !change_state(&mut *tx, id, seen, next).await? {
        return Err(PayError::DecisionRefused);
    }
    Ok(tx.commit().await?)
}
