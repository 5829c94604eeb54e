//! Checks the server behind a connection.

use std::time::Duration;

use redis::FromRedisValue;

use super::connection::Connection;
use crate::backend::BackendErrorKind;
use crate::backend::redis::{info, server_error};
use crate::health::{Finding, Health};

const LIMIT: Duration = Duration::from_secs(1);

/// Reads `INFO`, and adds what was found while connecting. `None` if there is no reply.
pub(super) async fn query(connection: &Connection) -> Option<Health> {
    query_with_text(connection).await.map(|(health, _)| health)
}

/// Like [`query`], but also returns the reply, which is empty if the command is refused.
pub(super) async fn query_with_text(connection: &Connection) -> Option<(Health, String)> {
    let mut health = Health::new();
    let mut text = String::new();
    if connection.has_strict_proxy().await == Some(false) {
        let info = redis::cmd("INFO");
        match connection.within(LIMIT, connection.send(&info)).await? {
            Ok(reply) => {
                text = String::from_redis_value(reply).ok()?;
                health = info::read(&text);
            }
            Err(error) if server_error::kind_of(&error) == BackendErrorKind::Permission => {
                let right = "+info".to_owned();
                health.findings.push(Finding::Unchecked { right });
            }
            Err(error) if server_error::is_withheld(&error) => {
                health
                    .findings
                    .push(info::missing("the server doesn't support INFO"));
            }
            Err(_) => return None,
        }
    } else {
        let reason = "a second connection got no reply to INFO; some proxies don't support it";
        health.findings.push(info::missing(reason));
    }
    for finding in &connection.findings {
        if !health.findings.contains(finding) {
            health.findings.push(finding.clone());
        }
    }
    Some((health, text))
}
