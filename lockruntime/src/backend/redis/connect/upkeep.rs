//! Checks that run beside an open connection. They send nothing until a request has given a reason.

use std::time::Duration;

use redis::Cmd;

use super::connection::Connection;
use crate::backend::BackendError;
use crate::backend::redis::{rights, server_error};
use crate::os::clock;

/// How often a server that refuses writes is asked again.
const PAUSE: Duration = Duration::from_secs(1);

/// Whenever a reply is late, checks that replies still belong to their requests, forever.
///
/// If a proxy has lost a request or a reply, each request gets the reply to the next one. `unknown_script` calls a script that doesn't
/// exist, so any reply but an error is another request's.
pub(super) async fn keep_in_step(connection: &Connection, unknown_script: impl Fn() -> Cmd) {
    loop {
        let sent = connection.next_check().await;
        if connection.send(&unknown_script()).await.is_ok() {
            drop(connection.unreadable_reply());
        }
        connection.add_check(sent);
    }
}

/// Reports when the server begins to refuse writes, and then for how long it did, forever. `script` is the check of the user's rights,
/// which tries writes that change nothing.
pub(super) async fn watch_writes(
    connection: &Connection,
    script: impl Fn() -> Cmd,
    report: impl Fn(Option<&BackendError>, Option<Duration>),
) {
    loop {
        connection.write_refused().await;
        let mut since = None;
        loop {
            let Ok(reply) = connection.send(&script()).await else {
                if since.is_none() {
                    break;
                }
                clock::sleep(PAUSE).await;
                continue;
            };
            let Some(refusal) = rights::refused_write(&reply) else {
                break;
            };
            if since.is_none() {
                since = Some(clock::now());
                report(
                    Some(&server_error::replied(connection.address(), &refusal)),
                    None,
                );
            }
            clock::sleep(PAUSE).await;
        }
        match since {
            Some(since) => report(None, Some(clock::now().since(since))),
            // so that refusals which the check doesn't see cost little
            None => clock::sleep(PAUSE).await,
        }
    }
}
