//! An application under test, with its server and manager.

use std::net::SocketAddr;

use examples::Call;
use lockruntime::LockManager;
use tests::RedisServer;
use tests::server::Raw;
use tests::timing;
use tests::wire::{queue, record};

use crate::bank::Visits;

/// A running application with its own server and manager.
pub(crate) struct Site {
    pub(crate) address: SocketAddr,
    pub(crate) locks: LockManager,
    pub(crate) visits: Visits,
    pub(crate) raw: Raw,
    _redis: RedisServer,
}

/// The server and manager that an application starts with.
pub(crate) struct Fixture {
    pub(crate) redis: RedisServer,
    pub(crate) locks: LockManager,
}

impl Fixture {
    /// No lock or ticket of its manager expires while a test waits.
    pub(crate) fn new() -> Self {
        let redis = RedisServer::start();
        let locks = tests::calls::patient(LockManager::builder().url(&redis.url()))
            .build()
            .expect("the kit's URL is valid");
        Self { redis, locks }
    }
}

impl Site {
    pub(crate) fn new(fixture: Fixture, address: SocketAddr, visits: Visits) -> Self {
        let raw = fixture.redis.raw();
        Self {
            address,
            locks: fixture.locks,
            visits,
            raw,
            _redis: fixture.redis,
        }
    }

    pub(crate) async fn post(&self, path: &str) -> Call {
        post(self.address, path, "").await
    }

    pub(crate) async fn refund(&self, account: &str) -> Call {
        post(
            self.address,
            "/refunds",
            &format!(r#"{{"account":"{account}","cents":500}}"#),
        )
        .await
    }

    /// Waits until this many tickets are in the queue of `key`.
    pub(crate) async fn until_waiting(&self, key: &str, count: u64) {
        timing::until("so many wait", timing::timeout(), || {
            self.waiting(key) == count
        })
        .await;
    }

    pub(crate) fn waiting(&self, key: &str) -> u64 {
        self.raw.run(&["ZCARD", &queue(key)])
    }

    pub(crate) fn is_held(&self, key: &str) -> bool {
        self.raw.has(&record(key))
    }
}

pub(crate) async fn post(address: SocketAddr, path: &str, json: &str) -> Call {
    Call::post(address, path, json)
        .await
        .expect("the application listens")
}
