//! The rest of the library on this storage: `transaction`, `lockctl`, the dashboard, events, and the README's service.

use std::io::Read;
use std::net::SocketAddr;
use std::process::Command;

use examples::Call;
use futures_util::future::join_all;
use lockruntime::web::Dashboard;
use tests::lockctl::lockctl;
use tests::postgres::{DATABASE, url};
use tests::server::Port;
use tests::socket::Resuming;
use tests::{Child, RedisServer, logs, meters, timing};
use tests_postgres::{ROLE, pool};

use super::{LONG, SERVER, assert_works, database, manager, waiter};
use crate::bank::{Bank, SERVERS, pay};

#[tokio::test]
async fn a_transaction_pays_once_with_its_lock_in_the_same_database() {
    let bank = Bank::new();
    let url = format!(
        "{}?connections=1",
        SERVERS.postgres.url(ROLE, bank.database)
    );
    let replicas = [(); 3].map(|()| (manager(&url), bank.pool_of(ROLE)));
    let all = join_all(replicas.iter().map(|(locks, db)| pay(locks, db, &bank.key))).await;
    let all: Vec<_> = all.into_iter().map(Result::unwrap).collect();
    assert_eq!(all, bank.receipts().await.repeat(3));
}

#[tokio::test]
async fn a_database_with_only_the_first_migration_still_serves_transactions_on_redis() {
    SERVER.sql("postgres").run("CREATE DATABASE older");
    let mut sql = SERVER.sql("older");
    sql.run(lockruntime::schema::MIGRATIONS[0].sql);
    sql.run("GRANT USAGE ON SCHEMA lockruntime TO app; GRANT ALL ON ALL TABLES IN SCHEMA lockruntime TO app");
    let (db, redis) = (
        pool(&url(&SERVER.address(), "older"), 1),
        RedisServer::start(),
    );
    assert_eq!(lockruntime::transaction::migrate(&db).await.unwrap(), 0);
    let locks = manager(&redis.url());
    let done = locks
        .lock("boleto:42")
        .transaction(&db, async |_| Ok::<_, ()>(()));
    done.await.unwrap().unwrap();
    let rows =
        "SELECT (SELECT count(*) FROM lockruntime.commits), to_regclass('lockruntime.locks')";
    assert_eq!(sql.run(rows), ["1|"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lockctl_shows_releases_and_forgets() {
    let (url, mut sql) = database("operated");
    let locks = manager(&url);
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let next = waiter(&locks, "boleto:42").await;
    let owner = guard.owner_token().to_string();

    // looking needs no right to write
    sql.run("CREATE ROLE onlooker LOGIN; GRANT USAGE ON SCHEMA lockruntime TO onlooker; GRANT SELECT ON ALL TABLES IN SCHEMA lockruntime TO onlooker");
    let looks = format!("{url}&user=onlooker");
    let listed = &lockctl(&looks, &["ls", "--json"]).json()["locks"][0];
    assert_eq!(
        (&listed["key"], &listed["waiting"]),
        (&"boleto:42".into(), &1.into())
    );
    let shown = lockctl(&looks, &["show", "boleto:42", "--json"]).json();
    assert_eq!(shown["held"]["owner"], *owner);
    assert_eq!(shown["waiting"][0]["waiter"]["pid"], std::process::id());

    assert_eq!(
        lockctl(&url, &["release", "boleto:42", "--owner", &owner]).code,
        0
    );
    let next = timing::soon("the next gets the lock", next).await.unwrap();
    assert!(guard.extend(LONG * 2).await.unwrap_err().is_lost());
    next.release().await.unwrap();

    let done = locks
        .lock("boleto:42")
        .once(LONG * 10)
        .on_interrupted(lockruntime::OnInterrupted::Run)
        .run(async || Ok::<_, ()>(1));
    done.await.unwrap().unwrap();
    assert!(
        lockctl(&looks, &["show", "boleto:42"])
            .out
            .contains("has succeeded")
    );
    assert_eq!(
        [(); 2].map(|()| lockctl(&url, &["forget", "boleto:42"]).code),
        [0, 3]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_dashboard_shows_a_lock() {
    let locks = manager(&format!("{}&env=shown", url(&SERVER.address(), DATABASE)));
    let guard = locks.lock("boleto:42").acquire().await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, Dashboard::new(locks).into_router()).into_future());
    let owner = guard.owner_token().to_string();
    for path in ["/locks", "/lock?key=boleto:42"] {
        timing::block_until("the page has the lock", timing::timeout(), || {
            let mut stream = std::net::TcpStream::connect(address).unwrap();
            stream.set_read_timeout(Some(timing::timeout())).unwrap();
            let request = format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n");
            std::io::Write::write_all(&mut stream, request.as_bytes()).unwrap();
            let mut response = String::new();
            Resuming(&stream).read_to_string(&mut response).unwrap();
            response.contains(&owner)
        });
    }
}

#[tokio::test]
async fn an_outage_is_in_the_log_once_and_in_the_metrics() {
    meters::count();
    let proxy = tests::fault::Proxy::before(&SERVER.address());
    let (address, locks) = (
        proxy.address(),
        manager(&(url(&proxy.address(), DATABASE) + "&connect_timeout=60")),
    );
    let is_up = || meters::value("lockruntime_backend_up", &[&address]) == 1.0;
    assert_works(&locks).await;
    assert!(is_up(), "{}", meters::scrape());
    proxy.refuse();
    timing::until("it is down", timing::timeout(), || !is_up()).await;
    proxy.heal();
    timing::until("it is up", timing::timeout(), is_up).await;
    assert_works(&locks).await;
    let outages = logs::outages_of(&address);
    assert_eq!(outages.len(), 1, "{outages:?}");
}

#[tokio::test]
async fn the_service_of_the_readme_runs_with_only_another_url() {
    let (url, mut sql) = database("readme");
    let ports = [(); 2].map(|()| Port::claim());
    let addresses = ports
        .each_ref()
        .map(|port| SocketAddr::from(([127, 0, 0, 1], port.number())));
    let services = addresses.map(|address| {
        let mut service = Command::new(env!("CARGO_BIN_EXE_page_services"));
        service
            .arg("readme_once")
            .env("LOCK_URL", &url)
            .env("ADDRESS", address.to_string())
            .stdout(std::process::Stdio::piped());
        Child::start(service).unwrap()
    });
    // the test holds the lock until both services wait for it
    let guard = manager(&url).lock("boleto:42").acquire().await.unwrap();
    let mut calls = Vec::new();
    for address in addresses {
        timing::until("it listens", timing::timeout(), || {
            std::net::TcpStream::connect(address).is_ok()
        })
        .await;
        calls.push(Call::post(address, "/boletos/42/pay", "").await.unwrap());
    }
    sql.until("(SELECT count(DISTINCT channel) FROM lockruntime.waiters) = 2");
    guard.release().await.unwrap();
    for call in calls {
        let response = timing::soon("it pays", call.response()).await.unwrap();
        assert_eq!(
            (response.status, &*response.content),
            (200, "boleto 42 is paid\n")
        );
    }
    let printed = services.map(|mut service| {
        let output = service.pipes().stdout.take().unwrap();
        service.kill();
        std::io::read_to_string(output).unwrap()
    });
    assert_eq!(printed.concat(), "charging boleto 42\n");
}
