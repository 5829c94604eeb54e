//! Mistakes with computed values.
#![allow(unused_variables)]

use lockruntime::{LockError, distributed_lock};

type Answer = Result<(), LockError>;

struct Order;

#[distributed_lock(key = "a:<T>")]
async fn of_a_type<T>() -> Answer {
    Ok(())
}

#[distributed_lock(key = "a", with(id = number + 1))]
async fn unused(number: u8) -> Answer {
    Ok(())
}

#[distributed_lock(key = "a:<id>", with(number + 1))]
async fn without_a_name(number: u8) -> Answer {
    Ok(())
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run", fingerprint = order)]
async fn no_serialize(order: Order) -> Answer {
    Ok(())
}

const TEMPLATE: &str = "<id>";

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run", fingerprint = TEMPLATE, ignore(id))]
async fn constant_fingerprint(id: u64) -> Result<u64, lockruntime::LockError> {
    Ok(id)
}

#[distributed_lock(key = "a", once = "1h", on_interrupted = "run", fingerprint = ["<id>", "<payee>"])]
async fn listed_templates(id: u64, payee: u64) -> Result<u64, lockruntime::LockError> {
    Ok(id + payee)
}

fn main() {
    drop((constant_fingerprint(1), listed_templates(1, 2)));
    drop((of_a_type::<u8>(), unused(1), without_a_name(1), no_serialize(Order)));
}
