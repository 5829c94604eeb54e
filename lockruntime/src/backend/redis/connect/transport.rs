//! What carries the requests of a connection.

use redis::aio::MultiplexedConnection;

use super::plain_connection::PlainConnection;

/// The client library, or our own connection.
pub(super) enum Transport {
    Multiplexed(MultiplexedConnection),
    Plain(PlainConnection),
}
