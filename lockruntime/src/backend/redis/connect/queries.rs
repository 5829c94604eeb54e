//! Sends one query to all sentinels, or to all servers of a cluster, at the same time. A minority that is frozen doesn't delay the result.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::endpoint::SHORTEST_ATTEMPT;
use super::failure::Failure;
use crate::backend::BackendErrorKind;
use crate::backend::patience::MinWait;
use crate::backend::redis::server_error::kind_of;
use crate::os::clock;
use crate::os::mutex::lock;

/// The timeout on a fast network, and on the slowest one. It includes the time to connect.
const SHORTEST: Duration = SHORTEST_ATTEMPT;
const LONGEST: Duration = Duration::from_secs(4);
/// If servers stop replying, the timeout stays the same for this many queries, because a longer one would delay the recovery from a short
/// outage. Then it doubles, because the servers that are left may be far away.
const RETRIES: u8 = 20;

/// Runs queries, with a timeout that follows the network.
#[derive(Default)]
pub(super) struct Queries(Mutex<Timeout>);

#[derive(Default)]
struct Timeout {
    length: Duration,
    /// How many more queries may time out before the timeout grows.
    retries: u8,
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
        min_wait: MinWait,
    ) -> (Vec<T>, Option<Failure>) {
        let (majority, begin, limit) = (queries.len() / 2 + 1, clock::now(), self.timeout());
        let mut until = begin + min_wait.raise(limit).min(LONGEST);
        let (mut replies, mut failure, mut fastest) = (Vec::new(), None, None);
        while let Some(Some(reply)) = clock::within(until.since(clock::now()), queries.next()).await
        {
            // `min_wait` ends with the first answer, or a frozen server would use it all up.
            if reply.as_ref().err().is_none_or(is_denied) {
                until = until.min(clock::now() + limit);
            }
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
            (timeout.length, timeout.retries) = (fastest * 6, RETRIES);
        } else if !queries.is_empty() {
            match timeout.retries.checked_sub(1) {
                Some(left) => timeout.retries = left,
                None => timeout.length = limit * 2,
            }
        }
        (replies, failure)
    }
}

fn is_denied(failure: &Failure) -> bool {
    matches!(failure, Failure::Redis(error) if kind_of(error) == BackendErrorKind::Permission)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_frozen_server_does_not_use_up_the_minimum_wait() {
        let denied = redis::RedisError::from((redis::ErrorKind::AuthenticationFailed, "denied"));
        for answer in [Ok(()), Err(Failure::Redis(denied))] {
            let both = [
                std::future::ready(answer).boxed(),
                std::future::pending().boxed(),
            ];
            let queries = Queries::default();
            let run = queries.run(both.into_iter().collect(), Duration::ZERO, MinWait(LONGEST));
            assert!(clock::within(LONGEST / 2, run).await.is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn far_servers_are_reached_after_the_near_one_has_gone() {
        let queries = Queries::default();
        let replies = async |time| {
            let one = FuturesUnordered::from_iter([clock::sleep(time).map(Ok)]);
            !queries
                .run(one, Duration::ZERO, MinWait::default())
                .await
                .0
                .is_empty()
        };
        assert!(replies(Duration::ZERO).await);
        let far = queries.timeout() * 5 / 4;
        for _ in 0..=RETRIES {
            assert!(!replies(far).await);
        }
        assert!(replies(far).await);
    }
}
