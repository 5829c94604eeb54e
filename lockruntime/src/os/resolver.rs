//! Looks up host names for connection attempts, also if a lookup takes longer than an attempt may.
//!
//! With a dead first name server, each lookup takes 5 s and then succeeds. By then its attempt has
//! been given up, so its answer is *late*, and serves the next attempts:
//!
//! 1. Each attempt starts its own lookup, and gives it a head start. So no old answer is used while
//!    lookups are fast, and one lookup that hangs holds up no other attempt.
//! 2. A late answer is only kept for as long as the next attempt can take to start.
//! 3. An answer never replaces that of a lookup which started after it.
//! 4. A lookup that would have been in time ends the use of late answers. Otherwise, after one slow
//!    lookup, each attempt would use the address of the one before.
//!
//! Each manager has its own resolvers, because a forked process must not inherit a lock or a lookup
//! whose thread it lacks. Dropping a lookup is safe at any point, and makes its answer a late one.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{self, Either};
use tokio::sync::Notify;

use crate::os::clock::{self, Moment};
use crate::os::io_thread::{lookup_host, run_on_thread};
use crate::os::mutex::lock;

/// The shortest head start. A lookup that takes longer is also named as the cause of a timeout.
const SLOW: Duration = Duration::from_millis(250);

/// The lookups for some of one manager's servers. See the [module](self).
pub(crate) struct Resolver {
    /// How long the least patient attempt waits.
    attempt_limit: Duration,
    /// Invariant 2.
    answer_life: Duration,
    names: Mutex<HashMap<String, Arc<Mutex<Name>>>>,
    late_answer: Arc<Notify>,
}

/// What the lookups of one host name have found.
#[derive(Default)]
struct Name {
    /// The latest late answer, and when it arrived.
    late: Option<(Vec<SocketAddr>, Moment)>,
    /// When the youngest lookup that has finished was started.
    newest: Moment,
    /// Since when attempts have waited without any answer.
    unanswered_since: Option<Moment>,
}

/// A lookup has kept an attempt from connecting.
#[derive(Clone)]
pub(crate) struct SlowLookup {
    host: String,
}

impl std::fmt::Display for SlowLookup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the DNS lookup of {} hasn't finished yet; check this machine's name servers",
            self.host
        )
    }
}

impl Resolver {
    pub(crate) fn new(attempt_limit: Duration, answer_life: Duration) -> Self {
        Self {
            attempt_limit,
            answer_life,
            names: Mutex::default(),
            late_answer: Arc::default(),
        }
    }

    /// The addresses of `host`, from this lookup or from a late one. Needs a timer.
    pub(crate) async fn look_up(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if clock::is_virtual() || host.parse::<IpAddr>().is_ok() {
            return Ok(lookup_host(host, port).await?.collect());
        }
        let name = self.find_or_add(host);
        lock(&name).unanswered_since.get_or_insert(clock::now());
        let was_served = Arc::new(AtomicBool::new(false));
        let own = pin!(self.start_lookup(host, &name, Arc::clone(&was_served)));
        let late = pin!(self.await_late_answer(&name));
        let (Either::Left((found, _)) | Either::Right((found, _))) =
            future::select(own, late).await;
        was_served.store(true, Ordering::Relaxed);
        lock(&name).unanswered_since = None;
        let with_port = |mut address: SocketAddr| {
            address.set_port(port);
            address
        };
        Ok(found?.into_iter().map(with_port).collect())
    }

    /// The lookup of `host`, or else of any name, if attempts are waiting for it in vain.
    pub(crate) fn find_slow_lookup(&self, host: Option<&str>) -> Option<SlowLookup> {
        let is_slow = |name: &Mutex<Name>| {
            let since = lock(name).unanswered_since;
            since.is_some_and(|since| clock::now().since(since) >= SLOW)
        };
        let names = lock(&self.names);
        let (host, _) = names
            .iter()
            .find(|(other, name)| host.is_none_or(|host| host == *other) && is_slow(name))?;
        Some(SlowLookup { host: host.clone() })
    }

    /// Completes when a late answer has arrived since this call.
    #[cfg(feature = "cluster")]
    pub(crate) fn next_late_answer(&self) -> impl Future<Output = ()> {
        self.late_answer.notified()
    }

    fn find_or_add(&self, host: &str) -> Arc<Mutex<Name>> {
        let mut names = lock(&self.names);
        // Sentinels and clusters can announce any number of names over time.
        names.retain(|_, name| Arc::strong_count(name) > 1 || self.usable_answer(name).is_some());
        Arc::clone(names.entry(host.to_owned()).or_default())
    }

    fn usable_answer(&self, name: &Mutex<Name>) -> Option<Vec<SocketAddr>> {
        let name = lock(name);
        let (addresses, arrived) = name.late.as_ref()?;
        (clock::now().since(*arrived) < self.answer_life).then(|| addresses.clone())
    }

    async fn start_lookup(
        &self,
        host: &str,
        name: &Arc<Mutex<Name>>,
        was_served: Arc<AtomicBool>,
    ) -> io::Result<Vec<SocketAddr>> {
        let host = host.to_owned();
        let name = Arc::clone(name);
        let late_answer = Arc::clone(&self.late_answer);
        let started = clock::now();
        let deadline = started + self.attempt_limit;
        // The thread can tell from this whether the attempt still waits.
        let waiter = Arc::new(());
        let awaited = Arc::downgrade(&waiter);
        let look_up = move || {
            let found = (host, 0).to_socket_addrs().map(Vec::from_iter);
            // Invariant 4.
            let is_late = if was_served.load(Ordering::Relaxed) {
                clock::now() >= deadline
            } else {
                awaited.strong_count() == 0
            };
            let late = found.as_ref().ok().filter(|_| is_late);
            if lock(&name).finish(started, late, clock::now()) {
                late_answer.notify_waiters();
            }
            found
        };
        run_on_thread("look up the host", look_up).await?
    }

    async fn await_late_answer(&self, name: &Mutex<Name>) -> io::Result<Vec<SocketAddr>> {
        clock::sleep(SLOW.max(self.attempt_limit / 5)).await;
        loop {
            // Created before the check, so that an answer between the two isn't missed.
            let next = self.late_answer.notified();
            if let Some(addresses) = self.usable_answer(name) {
                return Ok(addresses);
            }
            next.await;
        }
    }
}

impl Name {
    /// Records the end of a lookup, with its addresses if they are late. Returns whether it keeps
    /// them.
    fn finish(&mut self, started: Moment, late: Option<&Vec<SocketAddr>>, now: Moment) -> bool {
        self.unanswered_since = None;
        // Invariant 3.
        if started < self.newest {
            return false;
        }
        self.newest = started;
        self.late = late.map(|addresses| (addresses.clone(), now));
        self.late.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::ZERO + Duration::from_secs(seconds)
    }

    fn answer(host: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, host], 0))]
    }

    #[test]
    fn a_late_answer_never_replaces_that_of_a_later_lookup() {
        let mut name = Name::default();
        assert!(name.finish(at(2), Some(&answer(2)), at(7)));
        assert!(!name.finish(at(1), Some(&answer(1)), at(8)));
        assert_eq!(name.late, Some((answer(2), at(7))));
        // An answer in time ends the use of the late one.
        assert!(!name.finish(at(9), None, at(9)));
        assert!(!name.finish(at(4), Some(&answer(2)), at(10)));
        assert_eq!(name.late, None);
    }

    #[test]
    fn a_late_answer_expires() {
        let resolver = Resolver::new(SLOW, Duration::from_secs(3));
        let name = resolver.find_or_add("locks.test");
        lock(&name).finish(at(0), Some(&answer(1)), clock::now());
        assert_eq!(resolver.usable_answer(&name), Some(answer(1)));
        let earlier = clock::now() - Duration::from_secs(3);
        lock(&name).finish(at(0), Some(&answer(1)), earlier);
        assert_eq!(resolver.usable_answer(&name), None);
    }
}
