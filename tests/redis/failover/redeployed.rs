//! A group of servers and sentinels is replaced by one with new addresses. Only the URL's address stays, like a service of Kubernetes.

use tests::fault::{Close, Proxy};
use tests::server::manager_builder;
use tests::timing;
use tests::topology::{MASTER, Sentinel};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_follows_any_number_of_redeployments() {
    let mut group = Sentinel::start();
    let service = Proxy::before(&group.sentinels[0].address());
    let url = format!("redis+sentinel://{}/{MASTER}", service.address());
    let locks = manager_builder(&url).build().unwrap();
    let call = || locks.lock("boleto:redeployed").wait(timing::timeout());
    for _ in 0..2 {
        call().run(async || {}).await.unwrap();
        for sentinel in &group.sentinels {
            let raw = sentinel.raw();
            let listens = || {
                raw.run::<String>(&["CLIENT", "LIST", "TYPE", "pubsub"])
                    .contains("sub=2")
            };
            timing::until("the manager has found it", timing::timeout(), listens).await;
        }
        // after a failover, the epoch is higher than that of the next group
        let (first, master) = (group.sentinels[0].raw(), group.master());
        timing::until("a failover begins", timing::timeout(), || {
            first
                .attempt::<()>(&["SENTINEL", "FAILOVER", MASTER])
                .is_ok()
        })
        .await;
        let next = Sentinel::start();
        timing::until("it is over", timing::timeout(), || group.master() != master).await;
        call().run(async || {}).await.unwrap();
        group = next;
        service.lead_to(&group.sentinels[0].address());
        service.cut(Close::Reset);
    }
    call().run(async || {}).await.unwrap();
}
