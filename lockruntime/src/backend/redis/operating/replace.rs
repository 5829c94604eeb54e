//! Replaces a stored result.

use redis::{Cmd, Value};

use crate::backend::redis::connect::Connection;
use crate::backend::redis::script::Script;
use crate::backend::redis::{RedisShared, keys, reply, script_texts};
use crate::backend::{BackendError, Replaced, Replacement};

impl RedisShared {
    pub(crate) async fn replace_result(
        &self,
        record: &str,
        Replacement { old, new }: Replacement,
    ) -> Result<Replaced, BackendError> {
        let size = old.len() + new.len();
        let _room = self.reserve_room(size).await;
        let mut route = self.query_route(record);
        route.large_result = size as u64;
        let write = |_: &Connection, command: &mut Cmd| {
            keys::write_with(record, keys::ALONE, true, command);
            command.arg(&*old).arg(&*new);
        };
        // Few services need this script, so managers don't hash it when they start.
        let script = Script::new(script_texts::REPLACE);
        let called = self.call(&mut route, &script, keys::ALONE + keys::ONCE, write);
        let (connection, value) = called.await.map_err(|no| no.error)?;
        let parts = reply::sequence(&value).unwrap_or_default();
        match (parts.first().and_then(reply::text), parts.get(1)) {
            (Some("DONE"), None) => {
                self.recent.replace_results(record, &new);
                Ok(Replaced::Done)
            }
            (Some("KEPT"), Some(Value::BulkString(text))) => {
                Ok(Replaced::Kept(text.as_slice().into()))
            }
            (Some("HELD"), None) => Ok(Replaced::Held),
            (Some("MISSING"), None) => Ok(Replaced::Missing),
            _ => Err(connection.unreadable_reply()),
        }
    }
}
