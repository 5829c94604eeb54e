//! A mark of `IdempotencyKeys` knows its request: the body, the whole path, and a form.

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use lockruntime::LockManager;
use tests::RedisServer;
use tests::lockctl::lockctl;

use crate::idempotency_site::{Answer, FRAMEWORKS, Reply, Seen, Settings, Site};

const TIMES_OUT: &str = "bank: silent";

async fn resolve_as_done(server: &RedisServer, locks: &LockManager) {
    let list = locks.list_interrupted("*").await;
    let key = list.expect("a reply").keys.remove(0).key;
    assert_eq!(lockctl(&server.url(), &["resolve", &key, "--done"]).code, 0);
}

async fn send_form(site: &Site, path: &str, [boundary, amount]: [&str; 2], bank: &str) -> Answer {
    let kind = format!("content-type: multipart/form-data; boundary={boundary}");
    let form = format!("--{boundary}\r\n\r\n{amount}\r\n--{boundary}--\r\n");
    site.post(path, "k", &[&kind, bank], &form).await
}

#[tokio::test]
async fn another_body_neither_runs_at_a_mark_nor_is_told_that_it_is_done() {
    for framework in FRAMEWORKS {
        let server = RedisServer::start();
        let locks = server.manager();
        let handler = async |_: Seen| {
            lockruntime::start_effect();
            Reply::whole(504, "")
        };
        let site = Site::start(framework, locks.clone(), Settings::default(), handler).await;
        let pay = async |amount| site.post("/", "k", &[], amount).await;
        pay("100").await.assert_fresh(504);
        pay("5000").await.assert_problem(422, "is unknown");
        pay("100").await.assert_fresh(504);

        resolve_as_done(&server, &locks).await;
        pay("5000").await.assert_problem(422, "other-request");
        pay("100").await.assert_problem(500, "Already done");
        assert_eq!(site.runs(), 2);
    }
}

#[tokio::test]
async fn inside_nest_a_mark_knows_its_path_and_its_form_under_any_boundary() {
    async fn charge(headers: HeaderMap) -> StatusCode {
        lockruntime::start_effect();
        assert_eq!(headers["bank"], "silent", "this request must not run");
        StatusCode::GATEWAY_TIMEOUT
    }
    let server = RedisServer::start();
    let locks = server.manager();
    let keys = Settings::default().axum(locks.clone());
    let routes = Router::new().route("/pay", post(charge)).layer(keys);
    let [site, _] = Site::both(Router::new().nest("/boletos/{id}", routes), |_| ()).await;
    let send =
        async |id, form, bank| send_form(&site, &format!("/boletos/{id}/pay"), form, bank).await;
    let refuses_the_others = async || {
        for (id, amount) in [(2, "100"), (1, "5000")] {
            let other = send(id, ["a", amount], "bank: ready").await;
            other.assert_problem(422, "other-request");
        }
    };
    send(1, ["a", "100"], TIMES_OUT).await.assert_fresh(504);
    refuses_the_others().await;
    send(1, ["b", "100"], TIMES_OUT).await.assert_fresh(504);

    resolve_as_done(&server, &locks).await;
    refuses_the_others().await;
    let retry = send(1, ["c", "100"], "bank: ready").await;
    retry.assert_problem(500, "Already done");
}
