//! If a function never returns, its `or_else` must not return either.
#![allow(unused_variables)]

use lockruntime::{LockError, distributed_lock};

#[distributed_lock(key = "a", or_else = |_| 7)]
async fn closure(id: u64) -> ! {
    panic!()
}

fn busy(error: LockError) -> u64 {
    7
}

#[distributed_lock(key = "a", or_else = busy)]
async fn function(id: u64) -> ! {
    panic!()
}

fn main() {
    drop(closure(1));
    drop(function(1));
}
