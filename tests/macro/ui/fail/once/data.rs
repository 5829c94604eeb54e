//! Each argument is in the key, in the fingerprint or in `ignore`.
//! Mistakes: 8.

use lockruntime::{LockError, distributed_lock};

struct Order {
    id: u64,
    cents: u64,
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run")]
async fn values(user: &str, id: u64, cents: Option<u64>) -> Result<String, LockError> {
    Ok(format!("{user} {id} {cents:?}"))
}

#[distributed_lock(key = "order:<order.id>", once = "24h", on_interrupted = "run")]
async fn field(order: &Order) -> Result<u64, LockError> {
    Ok(order.cents)
}

#[distributed_lock(key = "order:<order.id>", once = "24h", on_interrupted = "run", fingerprint = (&order.cents, &user))]
async fn as_advised(user: String, order: Order) -> Result<String, LockError> {
    Ok(user)
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = false)]
async fn on_purpose(id: u64, trace: &str) -> Result<String, LockError> {
    Ok(format!("{id} {trace}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = cents)]
async fn for_any_user(user: &str, id: u64, cents: u64) -> Result<String, LockError> {
    Ok(format!("{user} {id} {cents}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", fingerprint = "<cents>", ignore(user))]
async fn shared(user: &str, id: u64, cents: u64) -> Result<String, LockError> {
    Ok(format!("{user} {id} {cents}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", ignore(bnak))]
async fn misspelled(bank: &str, id: u64) -> Result<String, LockError> {
    Ok(format!("{bank} {id}"))
}

#[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", ignore(order.id))]
async fn ignored_field(order: &Order, id: u64) -> Result<u64, LockError> {
    Ok(order.id + id)
}

#[distributed_lock(key = "boleto:<id>", ignore(bank))]
async fn without_once(bank: &str, id: u64) -> Result<String, LockError> {
    Ok(format!("{bank} {id}"))
}

#[distributed_lock(key = "boleto:<id>", once = "7300d", on_interrupted = "run")]
async fn for_twenty_years(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

impl Order {
    #[distributed_lock(key = "order:<self.id>", once = "forever", on_interrupted = "run")]
    async fn pay(self) -> Result<u64, LockError> {
        Ok(self.cents)
    }
}

fn main() {
    drop((for_any_user("a", 1, 2), shared("a", 1, 2)));
    let order = || Order { id: 1, cents: 2 };
    drop((values("a", 1, None), field(&order()), as_advised("a".into(), order()), on_purpose(1, "a")));
    drop((misspelled("a", 1), ignored_field(&order(), 1), without_once("a", 1)));
    drop((for_twenty_years(1), order().pay()));
}
