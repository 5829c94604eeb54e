//! Sends one query to all sentinels, or to all servers of a cluster, at the same time. A minority that is frozen doesn't delay the result.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::failure::Failure;
use crate::clock;
use crate::mutex::lock;

/// The timeout on a fast network, and on the slowest one. It includes the time to connect.
const SHORTEST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(4);

/// Runs queries, with a timeout that follows the network.
#[derive(Default)]
pub(super) struct Queries(Mutex<Timeout>);

#[derive(Default)]
struct Timeout {
    length: Duration,
    /// A server has replied before. Then silence means an outage, and a longer timeout would only delay the recovery.
    measured: bool,
}

impl Queries {
    pub(super) fn timeout(&self) -> Duration {
        lock(&self.0).length.clamp(SHORTEST, LONGEST)
    }

    /// Returns the replies, and the last failure. When most servers have replied, the others still have the time `stragglers`.
    pub(super) async fn run<T>(
        &self,
        mut queries: FuturesUnordered<impl Future<Output = Result<T, Failure>>>,
        stragglers: Duration,
    ) -> (Vec<T>, Option<Failure>) {
        let (majority, begin, limit) = (queries.len() / 2 + 1, clock::now(), self.timeout());
        let mut until = begin + limit;
        let (mut replies, mut failure, mut fastest) = (Vec::new(), None, None);
        while let Some(Some(reply)) = clock::within(until.since(clock::now()), queries.next()).await
        {
            match reply {
                Ok(reply) => {
                    fastest.get_or_insert(clock::now().since(begin));
                    replies.push(reply);
                    if replies.len() == majority {
                        until = until.min(clock::now() + stragglers);
                    }
                }
                Err(error) => failure = Some(error),
            }
        }
        let mut timeout = lock(&self.0);
        if let Some(fastest) = fastest {
            // the next query may have to connect first, which takes up to four more round trips with TLS
            (timeout.length, timeout.measured) = (fastest * 6, true);
        } else if !timeout.measured && !queries.is_empty() {
            timeout.length = limit * 2;
        }
        (replies, failure)
    }
}
