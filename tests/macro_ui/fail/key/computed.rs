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

#[distributed_lock(key = "a", once = "1h", fingerprint = order)]
async fn no_serialize(order: Order) -> Answer {
    Ok(())
}

fn main() {
    drop((of_a_type::<u8>(), unused(1), without_a_name(1), no_serialize(Order)));
}
