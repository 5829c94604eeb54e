//! Remembers which server has granted the latest locks, and how it has committed them.
//!
//! It keeps times instead of tickets, so it has nothing to clean up. A call asks about all grants
//! since its own start, which include its own.

use std::sync::Mutex;

use crate::os::clock::{self, Moment};
use crate::os::mutex::lock;

/// Tells servers apart, and a server from itself after a restart.
pub(super) type ServerId = i64;

/// The SQL for a [`ServerId`].
macro_rules! server_id {
    () => {
        "(date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint"
    };
}
pub(super) use server_id;

#[derive(Default)]
pub(super) struct Grants(Mutex<Latest>);

/// When the latest grant of each kind has arrived.
#[derive(Default)]
struct Latest {
    any: Option<(ServerId, Moment)>,
    from_earlier_server: Option<Moment>,
    asynchronous: Option<Moment>,
}

impl Grants {
    /// Call this before the manager learns of the grant.
    pub(super) fn note(&self, server: ServerId, is_synchronous: bool) {
        let mut latest = lock(&self.0);
        let now = clock::now();
        if let Some((earlier, arrived)) = latest.any.replace((server, now))
            && earlier != server
        {
            latest.from_earlier_server = Some(arrived);
        }
        if !is_synchronous {
            latest.asynchronous = Some(now);
        }
    }

    pub(super) fn are_all_from(&self, server: ServerId, since: Moment) -> bool {
        let latest = lock(&self.0);
        let from_another = match latest.any {
            Some((last, arrived)) if last != server => Some(arrived),
            Some(_) | None => latest.from_earlier_server,
        };
        from_another.is_none_or(|arrived| arrived < since)
    }

    pub(super) fn were_all_synchronous(&self, since: Moment) -> bool {
        let asynchronous = lock(&self.0).asynchronous;
        asynchronous.is_none_or(|arrived| arrived < since)
    }
}
