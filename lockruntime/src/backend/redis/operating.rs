//! What an operator can do: list all locks, and check each server.

use super::{CONNECT_LIMIT, RedisShared, scan, server_info};
use crate::backend::{BackendError, Inventory, Listed, Listing, ServerInfo};

impl RedisShared {
    /// Lists the locks of all servers. If some don't reply, the result has gaps; if none replies, it is an error.
    pub(super) async fn list(&self, listing: &Listing) -> Result<Inventory, BackendError> {
        let mut inventory = Inventory::default();
        let mut failed = None;
        let mut replied = false;
        for (_, connection) in self.topology.connections(CONNECT_LIMIT).await? {
            let found = match connection {
                Ok(connection) => scan::list(&connection, &self.scripts.list, listing).await,
                Err(error) => Err(error),
            };
            match found {
                Ok(found) => {
                    replied = true;
                    inventory.locks.extend(found.locks);
                    inventory.gaps.extend(found.gaps);
                }
                Err(error) => {
                    inventory.gaps.push(error.to_string());
                    failed = Some(error);
                }
            }
        }
        inventory.locks.sort_by(|a: &Listed, b| a.key.cmp(&b.key));
        failed.filter(|_| !replied).map_or(Ok(inventory), Err)
    }

    /// Checks each server that has locks.
    pub(super) async fn server_info(
        &self,
        listing: &Listing,
    ) -> Result<Vec<ServerInfo>, BackendError> {
        let mut servers = Vec::new();
        for (address, connection) in self.topology.connections(CONNECT_LIMIT).await? {
            servers.push(match connection {
                Ok(connection) => server_info::collect(&connection, listing).await,
                Err(error) => ServerInfo::silent(&address, error.to_string()),
            });
        }
        Ok(servers)
    }
}
