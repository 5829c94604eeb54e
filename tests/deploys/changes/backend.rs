//! The payment moves to another backend or `app`, as processes. The program is
//! `pages/guide/boletos/moving`.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use examples::{Behavior, FakeBank};
use lockruntime::LockManager;
use tests::postgres::{self, PostgresServer};
use tests::server::Port;
use tests::{Child, RedisServer, timing};
use tokio::task::JoinHandle;

use super::{Ending, Version, list_cases};

struct Instance {
    process: Child,
    port: Port,
    client: reqwest::Client,
}

impl Instance {
    /// Returns when the process listens or has exited.
    async fn start([old, new]: [&str; 2], bank: &FakeBank) -> Self {
        let port = Port::claim();
        let address = format!("127.0.0.1:{}", port.number());
        let mut command = Command::new(env!("CARGO_BIN_EXE_boleto_service"));
        command.arg("moving").envs([
            ("LOCK_URL", old),
            ("NEW_LOCK_URL", new),
            ("ADDRESS", &address),
            ("BANK_URL", &bank.url()),
            ("NO_PROXY", "127.0.0.1"),
        ]);
        let mut process = Child::start(command).unwrap();
        let has_started = || TcpStream::connect(&address).is_ok() || !process.runs();
        timing::until("it listens or exits", timing::timeout(), has_started).await;
        let client = reqwest::Client::builder()
            .no_proxy()
            .timeout(timing::timeout());
        Self {
            process,
            port,
            client: client.build().unwrap(),
        }
    }

    /// Starts a request, whose task returns the status.
    fn pay(&self, variant: &str, version: Version, id: u64) -> JoinHandle<Option<u16>> {
        let url = format!(
            "http://127.0.0.1:{}/{variant}/{version:?}/{id}",
            self.port.number()
        );
        let response = self.client.post(url).send();
        tokio::spawn(async { Some(response.await.ok()?.status().as_u16()) })
    }
}

async fn assert_one_charge_each(urls: [&str; 2]) {
    let bank = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let mut victim = Instance::start(urls, &bank).await;
    let mut survivor = Instance::start(urls, &bank).await;
    let cases = list_cases().flat_map(|case| [("refuse", case), ("lookup", case)]);
    let cases: Vec<_> = cases.zip(1..).collect();

    for &((variant, (first, ending, _)), id) in &cases {
        let (behavior, status) = match ending {
            Ending::Success => (Behavior::Pay, Some(200)),
            Ending::Decline => (Behavior::Decline, Some(402)),
            Ending::Timeout => (Behavior::ChargeLate, Some(504)),
            Ending::Crash => (Behavior::NeverAnswer, None),
        };
        bank.plan(behavior);
        let request = victim.pay(variant, first, id);
        if status.is_some() {
            assert_eq!(request.await.unwrap(), status);
        }
        let is_settled = || ending == Ending::Decline || !bank.charges_of(id).is_empty();
        timing::until("the bank charges", timing::timeout(), is_settled).await;
    }
    victim.process.kill();

    let managers = urls.map(|url| LockManager::from_url(url).unwrap());
    for &(case @ (variant, (first, ending, retry)), id) in &cases {
        let key = format!("boleto:{id}");
        for locks in &managers {
            let is_free = async || {
                locks
                    .snapshot(lockruntime::raw(&key))
                    .await
                    .is_ok_and(|it| it.held.is_none())
            };
            timing::until_async("the lease expires", is_free).await;
        }
        let is_unknown = matches!(ending, Ending::Timeout | Ending::Crash);
        let expected = if is_unknown && variant == "refuse" {
            409
        } else {
            200
        };
        for version in [retry, first] {
            let status = survivor.pay(variant, version, id).await.unwrap();
            assert_eq!(bank.charges_of(id).len(), 1, "{case:?}");
            assert_eq!(status, Some(expected), "{case:?}");
        }
    }
    survivor.process.terminate();
    timing::until("it exits", timing::timeout(), || !survivor.process.runs()).await;
    assert!(survivor.process.wait().success());
}

#[tokio::test]
async fn a_move_from_redis_to_postgres_charges_each_boleto_once() {
    let redis = RedisServer::start_durable();
    let server = PostgresServer::start(&[]);
    let new = postgres::url(&server.address(), postgres::DATABASE);
    assert_one_charge_each([&redis.url(), &new]).await;
}

#[tokio::test]
async fn a_move_to_another_app_charges_each_boleto_once() {
    let redis = RedisServer::start_durable();
    let new = format!("redis://{}?app=renamed&env=prod", redis.address());
    tests::lockctl::init(&new);
    assert_one_charge_each([&redis.url(), &new]).await;
}

#[tokio::test]
async fn an_instance_does_not_start_if_both_managers_share_their_locks() {
    let redis = RedisServer::start_durable();
    let bank = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let mut instance = Instance::start([&redis.url(), &redis.url()], &bank).await;
    assert!(!instance.process.runs());
    assert_eq!(instance.process.wait().code(), Some(1));
}
