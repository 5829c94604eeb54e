//! Five independent masters for each case, as a user with exactly the documented rights.

use std::sync::Arc;
use std::time::Duration;

use lockconformance::cases::fifo;
use lockconformance::{Connection, Storage, Time};
use lockruntime::backend::Backend;
use lockruntime::{LockError, LockManager};
use tests::masters::Masters;
use tests::timing;

use crate::processes::across_processes;
use crate::servers::{self, Proxies, USER};

struct Quorum(Masters);

impl Quorum {
    fn start() -> Self {
        Self(Masters::with((0..5).map(|_| servers::least_rights("+info"))).as_user(USER))
    }
}

impl Storage for Quorum {
    fn backend(&self) -> Arc<dyn Backend> {
        servers::backend(&self.0.url())
    }

    fn fragile(&self) -> (Arc<dyn Backend>, Box<dyn Connection>) {
        let backend = servers::backend(&self.0.proxied_url());
        (backend, Box::new(Proxies(Arc::clone(&self.0.proxies))))
    }

    /// A slow master may execute a release before its acquire request. So a key may stay on a minority until it expires.
    fn leftovers(&self, environment: &str) -> Vec<String> {
        let mut all = Vec::new();
        for server in &self.0.servers {
            let raw = server.raw();
            for key in servers::leftovers(&raw, environment) {
                let expires = raw
                    .left(&key)
                    .is_none_or(|left| left <= Duration::from_secs(121));
                all.push((key, expires));
            }
        }
        let copies = |key: &String| all.iter().filter(|(other, _)| other == key).count();
        let stays = all
            .iter()
            .filter(|(key, expires)| !expires || copies(key) > 2);
        stays.map(|(key, _)| key.clone()).collect()
    }
}

lockconformance::suite! {
    storage: Quorum::start(),
    capabilities: [handoff_messages],
}

across_processes!({
    let quorum = Quorum::start();
    let url = quorum.0.url();
    (quorum, url)
});

/// A quorum doesn't promise `fifo`, but keeps the order of calls that begin one after the other.
#[test]
fn waiters_enter_in_the_order_of_their_arrival() {
    run_case(Time::Real, |scene| {
        Box::pin(fifo::waiters_enter_in_the_order_of_their_arrival(scene))
    });
}

/// A quorum doesn't support shared locks. Such calls return an error that says so, before any command is sent.
#[tokio::test]
async fn what_would_share_is_unsupported() {
    let nodes = (1..=3).map(|port| format!("127.0.0.1:{port}"));
    let url = format!(
        "redlock://{}?app=app&env=prod",
        nodes.collect::<Vec<_>>().join(",")
    );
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
            error
                .to_string()
                .contains(&format!("doesn't support {what}")),
            "{error}"
        );
    }
    let once = request()
        .once(timing::lease())
        .on_interrupted(lockruntime::OnInterrupted::Run);
    let error = once.run(async || Ok::<u8, u8>(1)).await.unwrap_err();
    assert!(
        error.to_string().contains("doesn't support `once`"),
        "{error}"
    );
}
