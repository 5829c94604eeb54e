//! The renewal of a lease, exclusive or shared.

use redis::{Cmd, RedisError, Value};

use super::connect::Connection;
use super::script::{Script, Scripts};
use super::{keys, record};
use crate::backend::RenewRequest;
use crate::os::clock::millis_up;

/// A request with its script.
pub(super) struct Renewal<'a> {
    pub(super) request: &'a RenewRequest,
    script: &'a Script,
    /// For an exclusive lock, the record's key is enough.
    keys: usize,
}

impl<'a> Renewal<'a> {
    pub(super) fn of(scripts: &'a Scripts, request: &'a RenewRequest) -> Self {
        let (script, keys) = if request.sharing.is_alone() {
            (&scripts.renew.alone, 1)
        } else {
            (&scripts.renew.shared, keys::HOLDERS)
        };
        Self {
            request,
            script,
            keys,
        }
    }

    fn write(&self, command: &mut Cmd) {
        let RenewRequest {
            record,
            ticket,
            token,
            ..
        } = self.request;
        if self.request.sharing.is_alone() {
            command
                .arg(&**record)
                .arg(record::owned_by(*ticket, *token));
        } else {
            command.arg(&keys::of_holders(record));
            command.arg(ticket.to_string()).arg(record::digits(*token));
        }
        command.arg(millis_up(self.request.lease));
    }

    pub(super) async fn call(
        &self,
        connection: &Connection,
        asking: bool,
    ) -> Result<Value, RedisError> {
        (self.script)
            .call(connection, asking, self.keys, |command| self.write(command))
            .await
    }

    /// A command with the script's text, which works even if the server doesn't have the script.
    pub(super) fn whole(&self) -> Cmd {
        self.script.whole(self.keys, |command| self.write(command))
    }
}
