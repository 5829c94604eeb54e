//! Mistakes that only show with the feature `transaction`, which `macro_ui` lacks. A line with the mark `//~` must get an error with those
//! words, and no other line may get one.
#![allow(unused, clippy::all)]

use lockruntime::transaction::{Database, Driver};
use lockruntime::within::{LockStatement, Reply, TransactionClient};
use lockruntime::{LockError, distributed_lock};

struct Pool;

struct Open(String);

impl TransactionClient for &mut Open {
    fn fetch_reply<'a>(&'a mut self, _: LockStatement<'a>) -> Reply<'a, Option<Vec<u8>>> {
        unimplemented!()
    }
}

/// The transaction of a client that isn't enabled.
struct Transaction<'a>(&'a str);

struct Unit {
    tx: Open,
}

#[distributed_lock(key = "a", once = "1h", within = pool)] //~ must be an open transaction of an enabled driver, found `Pool`
async fn no_client(pool: &Pool) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", within = tx)] //~ within_needs_a_transaction_of_an_enabled_client
async fn not_enabled(tx: &mut Transaction<'_>) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", once = "1h", within = tx)] //~ as mutable
async fn shared(tx: &Open) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", once = "1h", within = unit.tx, ignore(unit))] //~ moved value: `unit`
async fn consumes(mut unit: Unit) -> Result<u8, LockError> {
    drop(unit);
    Ok(1)
}

#[distributed_lock(key = "a", once = "1h", within = tx)] //~ cannot borrow
async fn returns_a_borrow(tx: &mut Open) -> Result<u8, Failure<'_>> {
    Err(Failure(&tx.0))
}

struct Failure<'a>(&'a str);

impl From<LockError> for Failure<'_> {
    fn from(_: LockError) -> Self {
        Self("")
    }
}

#[distributed_lock(key = "a", once = "1h", within = unit.tx, ignore(unit))] //~ `unit` is not declared as mutable
async fn not_mutable(unit: Unit) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", transaction = tx, pool = db)] //~ the function never uses `tx`
async fn never_uses<D: Driver>(db: &Database<D>) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", transaction = tx, pool = db, allow(unused_transaction))]
async fn allowed<D: Driver>(db: &Database<D>) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "a", transaction = tx, pool = db)]
async fn uses<D: Driver>(db: &Database<D>) -> Result<u8, LockError> {
    drop(tx);
    Ok(1)
}

#[distributed_lock(key = "a", mode = "skip")]
#[distributed_lock(key = "b", once = "1h", on_interrupted = "run")] //~ Put the attribute with `once` on top
async fn once_below() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "a", mode = "skip", allow(once_below))]
#[distributed_lock(key = "b", once = "1h", on_interrupted = "run")]
async fn once_below_on_purpose() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run", ignore(tx))] //~ stored before the lower attribute's transaction commits
#[distributed_lock(key = "b", within = tx)]
async fn once_outside_the_transaction(tx: &mut Open) -> Result<(), LockError> {
    Ok(())
}

impl Unit {
    #[distributed_lock(key = "transfer:<id>", once = "1h", fingerprint = (&from, &to), within = self.tx)]
    #[distributed_lock(key = ["account:<from>", "account:<to>"], within = self.tx)]
    async fn as_advised(&mut self, id: u8, from: String, to: String) -> Result<(), LockError> {
        self.tx.0 = from + &to;
        Ok(())
    }
}

#[distributed_lock(key = "a", once = "1h", within = tx)]
#[distributed_lock(key = "b")] //~ Give both attributes the same `within`
async fn plain_lock_below(tx: &mut Open) -> Result<(), LockError> { //~ can run in its caller's transaction
    Ok(())
}

#[distributed_lock(key = "a")] //~ Give both attributes the same `within`
#[distributed_lock(key = "b", within = tx)]
#[distributed_lock(key = "c", permits = 3, allow(lower_first))]
async fn plain_lock_above(tx: &mut Open) -> Result<(), LockError> {
    Ok(())
}

type PgTransaction = Open;

impl Open {
    fn commit(self) {}
}

#[distributed_lock(key = "a", lease = "30s", mode = "queue")]
async fn commits(tx: PgTransaction) -> Result<(), LockError> { //~ Take `tx` by `&mut` reference, commit it in the caller, and write `within = tx`; remove `lease`.
    tx.commit();
    Ok(())
}

#[distributed_lock(key = "a", mode = "queue", within = tx)]
async fn borrows_as_advised(tx: &mut PgTransaction) -> Result<(), LockError> {
    Ok(())
}

async fn commits_as_advised(mut tx: PgTransaction) -> Result<(), LockError> {
    borrows_as_advised(&mut tx).await?;
    tx.commit();
    Ok(())
}

#[distributed_lock(key = "boleto:%s", within = tx)] //~ write every value that it needs as a placeholder
async fn literal_key_within(tx: &mut Open, id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "boleto:#id", transaction = tx, pool = db)] //~ write `"boleto:<id>"`
async fn literal_key_in_transaction<D: Driver>(db: &Database<D>, id: u64) -> Result<(), LockError> {
    drop(tx);
    Ok(())
}

#[distributed_lock(key = "a", once = "1h", within = tx)]
async fn effect_without_a_mark(tx: &mut Open) -> Result<(), LockError> {
    lockruntime::start_effect(); //~ `within` leaves no mark
    Ok(())
}

#[distributed_lock(key = "a", once = "1h", transaction = tx, pool = db)] //~ needs `on_interrupted`
async fn effect_beside_a_transaction<D: Driver>(db: &Database<D>) -> Result<(), LockError> {
    lockruntime::start_effect();
    drop(tx);
    Ok(())
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run", allow(result_before_commit), ignore(tx))]
#[distributed_lock(key = "b", within = tx)]
async fn once_outside_on_purpose(tx: &mut Open) -> Result<(), LockError> {
    Ok(())
}

async fn on_mark_within(locks: &lockruntime::LockManager, tx: &mut Open) {
    locks.lock("a").on_mark(lockruntime::OnMark::Run).acquire_within(tx).await; //~ no method named `acquire_within`
}

type Connection = Open;

#[distributed_lock(key = "a")]
async fn lent_connection(db: &mut Connection) -> Result<(), LockError> { //~ can run in its caller's transaction
    Ok(())
}

#[distributed_lock(key = "a")]
async fn own_connection(db: Connection) -> Result<(), LockError> {
    Ok(())
}
