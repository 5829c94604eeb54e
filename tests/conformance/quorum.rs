//! The suite on a quorum of five independent masters, as a user with exactly the documented rights.

use std::sync::Arc;

use lockruntime::{LockError, LockManager};
use tests::masters::Masters;
use tests::server::{Settings, documented_rights};
use tests::wire::{APP, ENVIRONMENT};
use tests::{tidy, timing};

use crate::suite::processes::Reachable;
use crate::suite::{Connection, Storage, conformance};

impl Storage for Masters {
    fn start() -> Self {
        let rights = documented_rights(APP, ENVIRONMENT).join(" ");
        let user = format!("user locks on >password {rights}");
        Self::with((0..5).map(|_| Settings::default().line(&user))).as_user("locks:password@")
    }

    fn manager(&self) -> LockManager {
        self.manager()
    }

    fn fragile(&self) -> (LockManager, Box<dyn Connection>) {
        (self.fragile_manager(), Box::new(Arc::clone(&self.proxies)))
    }

    async fn end(&self, id: &str, warnings: usize) {
        for server in &self.servers {
            tidy::end(server, &format!("boleto:{id}"), timing::lease(), warnings).await;
        }
    }
}

impl Reachable for Masters {
    fn url(&self) -> String {
        self.url()
    }
}

conformance!(Masters, alone);
conformance!(Masters, across_processes);

/// A quorum doesn't support shared locks. Such calls return an error that says so, before any command is sent.
#[tokio::test]
async fn what_would_share_is_unsupported() {
    let nodes = (1..=3).map(|port| format!("127.0.0.1:{port}"));
    let url = format!("redlock://{}", nodes.collect::<Vec<_>>().join(","));
    // there is no server at this URL
    let manager = LockManager::from_url(&url).unwrap();
    assert!(!manager.capabilities().shares);
    let request = || manager.lock("boleto:1");
    for (request, what) in [
        (request().permits(3), "permits"),
        (request().read(), "readers and writers"),
        (request().write(), "readers and writers"),
    ] {
        let error = request.acquire().await.unwrap_err();
        let LockError::Unsupported { what: named, .. } = &error else {
            panic!("{error}")
        };
        assert_eq!(*named, what);
        assert!(
            error.to_string().contains(&format!("has no {what}")),
            "{error}"
        );
    }
    let once = request().once(timing::lease());
    let error = once.run(async { Ok::<u8, u8>(1) }).await.unwrap_err();
    assert!(error.to_string().contains("has no `once`"), "{error}");
}
