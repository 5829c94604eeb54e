//! Text that is rightly literal compiles, and `allow(literal_text)` keeps any other text.
//! Only the last function is reported.
//! Mistakes: 1.

#![allow(unused_variables)]

use std::sync::LazyLock;

use lockruntime::{LockError, distributed_lock, key};

type Answer = Result<(), LockError>;

#[distributed_lock(key = ["user:<id>", "cache", "job:report", "{{eu}}:<id>", "channel:#general"])]
async fn literal(id: u64, user: &str, cache: &str) -> Answer {
    drop([key!("{{eu}}:<id>"), key!("channel:#general"), key!("a%d0")]);
    Ok(())
}

#[distributed_lock(key = "a:#id", allow(literal_text, lower_first))]
#[distributed_lock(key = "b:$id", allow(literal_text))]
async fn above(id: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = "a:#id", allow(literal_text))]
async fn below(id: u64) -> Answer {
    drop(key!("a:%s", allow(literal_text)));
    Ok(())
}

struct Service;

impl Service {
    #[distributed_lock(key = "a:#id", allow(literal_text))]
    async fn method(&self, id: u64) -> Answer {
        Ok(())
    }
}

trait Native {
    async fn native(&self, id: u64) -> Answer;
}

impl Native for Service {
    #[distributed_lock(key = "a:#id", allow(literal_text))]
    async fn native(&self, id: u64) -> Answer {
        Ok(())
    }
}

#[async_trait::async_trait]
trait Boxed {
    #[distributed_lock(key = "a:#id", allow(literal_text))]
    async fn boxed(&self, id: u64) -> Answer {
        Ok(())
    }
}

#[async_trait::async_trait]
impl Boxed for Service {
    #[distributed_lock(key = "a:#id", allow(literal_text))]
    async fn boxed(&self, id: u64) -> Answer {
        Ok(())
    }
}

static KEY: LazyLock<lockruntime::Key> = LazyLock::new(|| key!("a:%s", allow(literal_text)));

fn in_any_expression<T: std::fmt::Display>(id: T) -> lockruntime::Key {
    let borrowed = &key!("a:#{id}", allow(literal_text));
    if key!("a:%s", allow(literal_text)) == *borrowed {
        drop(key!("a:%s", allow(literal_text)).template("a"));
    }
    match key!("a:${n}", allow(literal_text), n = id.to_string()).cmp(borrowed) {
        std::cmp::Ordering::Less => dbg!(key!("a:%s", allow(literal_text))),
        _ => key!("a:%s", allow(literal_text)),
    }
}

#[distributed_lock(key = "a:#id")]
async fn reported(id: u64) -> Answer {
    Ok(())
}

fn main() {}
