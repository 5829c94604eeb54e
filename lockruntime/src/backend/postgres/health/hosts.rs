//! What each host of the URL is to the primary that the pool uses.

use futures_util::StreamExt;

use crate::backend::postgres::grants::ServerId;
use crate::backend::postgres::hosts::{self, IDENTITY, Identity};
use crate::backend::postgres::lineage::{self, Lineage, Relation};
use crate::backend::postgres::pool::Pool;
use crate::backend::{Check, CheckState};
use crate::error::BackendError;

const ASK_MANAGER: &str =
    "Ask your cluster manager which one is the leader, and stop PostgreSQL on the other";

/// One check for each host, or none if the URL has only one. A check is `Bad` if its host has
/// replaced the pool's primary.
pub(in crate::backend::postgres) async fn check(pool: &Pool) -> Result<Vec<Check>, BackendError> {
    let connector = pool.connector();
    if connector.has_one_host() {
        return Ok(Vec::new());
    }
    let own_server: ServerId = pool.row(IDENTITY, Vec::new()).await?.get("server")?;
    let own_address = connector.current_address();
    let own_lineage = match pool.row(lineage::QUESTION, Vec::new()).await {
        Ok(row) => Lineage::read(&row),
        // The hosts' checks then say that they can't be compared.
        Err(_) => None,
    };
    let mut replies: Vec<_> = hosts::ask_all(connector, connector.timeout).collect().await;
    replies.sort_by(|(one, _), (other, _)| one.cmp(other));
    let mut checks = Vec::new();
    for (address, reply) in replies {
        let (state, text) = match reply {
            _ if address == own_address => (CheckState::Good, "is the primary in use".to_owned()),
            Ok(host) if host.server == own_server => (
                CheckState::Good,
                format!("leads to the same server as {own_address}"),
            ),
            Ok(host) => judge(&host, host.compare_with(own_lineage), &own_address),
            Err(error) => (
                CheckState::Unknown,
                format!("couldn't be asked whether it is a primary too: {error}"),
            ),
        };
        checks.push(Check::new("host", state, format!("{address} {text}")));
    }
    Ok(checks)
}

/// Describes a server other than the primary at `own`.
fn judge(host: &Identity, relation: Option<Relation>, own: &str) -> (CheckState, String) {
    match relation {
        Some(Relation::OtherCluster) => (
            CheckState::Warning,
            format!(
                "belongs to another cluster than {own}, so it has other locks and results. A \
                 process that starts while only the wrong one accepts writes uses that, and retries \
                 pay again there. Remove the wrong host from the URL"
            ),
        ),
        _ if host.is_standby => (CheckState::Good, "is a standby".to_owned()),
        Some(Relation::LaterTimeline) => (
            CheckState::Bad,
            format!(
                "is a primary on a later timeline than {own}, so a promotion has replaced {own}, \
                 which lacks the locks and results since then. {ASK_MANAGER}"
            ),
        ),
        Some(Relation::EarlierTimeline) => (
            CheckState::Warning,
            format!(
                "is a primary on an earlier timeline than {own}, so a promotion has replaced it. A \
                 process that starts and finds it writable uses it, and retries pay again there. \
                 {ASK_MANAGER}"
            ),
        ),
        Some(Relation::SameTimeline) | None => (
            CheckState::Warning,
            format!(
                "is a primary too, and nothing shows whether it has replaced {own}, so each may \
                 lack locks and results of the other. {ASK_MANAGER}"
            ),
        ),
    }
}
