//! What carries the requests of a connection.

use redis::aio::MultiplexedConnection;

use crate::backend::redis::direct::plain_connection::PlainConnection;

/// The client library, or our own connection.
pub(crate) enum Transport {
    Multiplexed(MultiplexedConnection),
    Plain(PlainConnection),
}
