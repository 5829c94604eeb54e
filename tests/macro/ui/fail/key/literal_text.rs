//! Text that is rightly literal gets no warning, and `#[allow(deprecated)]` keeps any other text.
//! Only the last function is reported, which shows that the compiler has looked for warnings.
//! Mistakes: 1.

#![deny(deprecated)]
#![allow(unused_variables)]

use std::sync::LazyLock;

use lockruntime::{LockError, distributed_lock, key};

type Answer = Result<(), LockError>;

#[forbid(deprecated)]
#[distributed_lock(key = ["user:<id>", "cache", "job:report", "{{eu}}:<id>", "channel:#general"])]
async fn literal(id: u64, user: &str, cache: &str) -> Answer {
    drop([key!("{{eu}}:<id>"), key!("channel:#general"), key!("a%d0")]);
    Ok(())
}

#[allow(deprecated)]
#[distributed_lock(key = "a:#id")]
#[distributed_lock(key = "b:$id")]
async fn above(id: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = "a:#id")]
#[allow(deprecated)]
async fn below(id: u64) -> Answer {
    drop(key!("a:%s"));
    Ok(())
}

struct Service;

impl Service {
    #[allow(deprecated)]
    #[distributed_lock(key = "a:#id")]
    async fn method(&self, id: u64) -> Answer {
        Ok(())
    }
}

trait Native {
    async fn native(&self, id: u64) -> Answer;
}

impl Native for Service {
    #[allow(deprecated)]
    #[distributed_lock(key = "a:#id")]
    async fn native(&self, id: u64) -> Answer {
        Ok(())
    }
}

#[async_trait::async_trait]
trait Boxed {
    #[allow(deprecated)]
    #[distributed_lock(key = "a:#id")]
    async fn boxed(&self, id: u64) -> Answer {
        Ok(())
    }
}

#[async_trait::async_trait]
impl Boxed for Service {
    #[allow(deprecated)]
    #[distributed_lock(key = "a:#id")]
    async fn boxed(&self, id: u64) -> Answer {
        Ok(())
    }
}

#[allow(deprecated)]
static KEY: LazyLock<String> = LazyLock::new(|| key!("a:%s"));

#[allow(deprecated)]
fn in_any_expression<T: std::fmt::Display>(id: T) -> String {
    let borrowed: &str = &key!("a:#{id}");
    if key!("a:%s") == borrowed {
        key!("a:%s").clear();
    }
    match key!("a:${n}", n = id.to_string()).as_str() {
        "" => format!("{}", key!("a:%s")),
        _ => key!("a:%s") + "b",
    }
}

#[distributed_lock(key = "a:#id")]
async fn reported(id: u64) -> Answer {
    Ok(())
}

fn main() {}
