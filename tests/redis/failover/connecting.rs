//! Calls that start before their manager is connected.

use futures_util::future::{join, join_all};
use tests::fault::{Flow, Proxy};
use tests::server::manager_builder;
use tests::topology::{Cluster, Network, Sentinel};
use tests::{RedisServer, timing};

/// The calls get the lock in the order in which they started. A holder's fencing token is greater than those before it.
async fn keep_their_order(url: &str, proxies: &[Proxy]) {
    // no connection is open before all calls have started
    for proxy in proxies {
        proxy.flow(Flow::Hold, Flow::Pass);
    }
    let locks = manager_builder(url)
        .wait(timing::long_wait())
        .build()
        .unwrap();
    let token = || async { lockruntime::current().unwrap().fencing_token() };
    let calls = (0..12).map(|_| locks.lock("boleto:connecting").run(&token));
    let connect = async {
        for proxy in proxies {
            proxy.flow(Flow::Pass, Flow::Pass);
        }
    };
    let (tokens, ()) = timing::soon("all have run", join(join_all(calls), connect)).await;
    let tokens: Vec<_> = tokens.into_iter().map(Result::unwrap).collect();
    assert!(tokens.is_sorted(), "{tokens:?}");
}

#[tokio::test]
async fn calls_keep_their_order_on_one_server() {
    let server = RedisServer::start();
    let proxy = Proxy::before(&server.address());
    keep_their_order(&server.url_at(&proxy.address()), &[proxy]).await;
}

#[tokio::test]
async fn calls_keep_their_order_with_sentinels() {
    let topology = Sentinel::start();
    let network = Network::to_sentinel(&topology);
    keep_their_order(&network.url(), &network.proxies).await;
}

#[tokio::test]
async fn calls_keep_their_order_in_a_cluster() {
    let topology = Cluster::start();
    let network = Network::to_cluster(&topology);
    keep_their_order(&network.url(), &network.proxies).await;
}
