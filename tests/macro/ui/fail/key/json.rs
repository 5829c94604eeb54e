//! A JSON value is `null` if its field is missing.
//! Mistakes: 6.

use std::sync::Arc;

use lockruntime::{LockError, distributed_lock, key};
use serde_json::Value;

type Done = Result<(), LockError>;

#[distributed_lock(key = "event:<id>", with(id = &event["event_id"]))]
async fn indexed(event: Value) -> Done {
    Ok(())
}

struct Event {
    id: Box<Value>,
}

#[distributed_lock(key = "event:<event.id>")]
async fn field(event: &Event) -> Done {
    Ok(())
}

#[distributed_lock(key = ["user:<user>", "event:<id>"])]
async fn in_a_list(user: u64, id: &Arc<Value>) -> Done {
    Ok(())
}

#[distributed_lock(key = "event:<id>", with(id = event.get("id").unwrap_or_default()))]
async fn with_a_default(event: &Value) -> Done {
    Ok(())
}

fn in_the_macro(event: &Value) {
    drop(key!("event:<id>", id = event["id"]));
}

fn inferred_later() {
    let name = |id| key!("event:<id>");
    drop(name(Value::Null));
}

fn main() {}
