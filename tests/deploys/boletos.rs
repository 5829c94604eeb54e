//! The payments guide's service as two processes, one in each framework, with the reconciling job.
//! Its bank doesn't deduplicate, its clients are impatient, and its processes are killed and
//! deployed. An operator frees the marks that the job leaves. The program is `pages/guide/boletos`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use examples::{Behavior, Call, FakeBank};
use futures_util::future::join_all;
use lockruntime::LockManager;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tests::postgres::PostgresServer;
use tests::server::Port;
use tests::{Child, RedisServer, timing};
use tokio::time::{sleep, timeout};

use crate::repairs::{list_marks, run_page_command};

const BOLETOS: u64 = 200;
/// This is longer than a client pauses, and shorter than the operator waits for late requests.
const LATE_CHARGE: Duration = Duration::from_secs(2);
/// This only keeps a run from hanging.
const LONGEST_RUN: Duration = Duration::from_secs(400);
const FRAMEWORKS: [&str; 2] = ["axum", "actix"];

struct Site {
    bank: FakeBank,
    lock_url: String,
    has_effect: bool,
    /// Each instance gets a new port, as behind a load balancer.
    addresses: RefCell<[Option<SocketAddr>; 2]>,
    random: RefCell<StdRng>,
    statuses: RefCell<BTreeSet<u16>>,
}

impl Site {
    async fn new(lock_url: String, has_effect: bool) -> Self {
        let bank = FakeBank::start("127.0.0.1:0", LATE_CHARGE).await.unwrap();
        let mut random = StdRng::seed_from_u64(1);
        let faults = [
            Behavior::Decline,
            Behavior::Fail,
            Behavior::ChargeLate,
            Behavior::NeverAnswer,
        ];
        for _ in 0..BOLETOS {
            let fault = *faults.choose(&mut random).unwrap();
            bank.plan(if random.random_bool(0.5) {
                fault
            } else {
                Behavior::Pay
            });
        }
        Self {
            bank,
            lock_url,
            has_effect,
            addresses: RefCell::default(),
            random: random.into(),
            statuses: RefCell::default(),
        }
    }

    async fn start(&self, place: usize) -> (Child, Port) {
        let port = Port::claim();
        let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let mut command = Command::new(env!("CARGO_BIN_EXE_boleto_service"));
        command.args(FRAMEWORKS.get(place)).stdout(Stdio::null());
        command
            .env("LOCK_URL", &self.lock_url)
            .env("ADDRESS", address.to_string());
        command
            .env("BANK_URL", self.bank.url())
            .env("NO_PROXY", "127.0.0.1");
        command.envs((!self.has_effect).then_some(("WITHOUT_EFFECT", "1")));
        let process = Child::start(command).unwrap();
        let listens = || TcpStream::connect(address).is_ok();
        timing::until("it listens", timing::timeout(), listens).await;
        *self.addresses.borrow_mut().get_mut(place).unwrap() = Some(address);
        (process, port)
    }

    /// Kills and deploys each instance in turn, for as long as `goes_on` says.
    async fn disturb(&self, instances: &mut [(Child, Port); 2], goes_on: impl Fn() -> bool) {
        for round in (0..).take_while(|_| goes_on()) {
            sleep(Duration::from_millis(700)).await;
            let place = round % 2;
            let instance = instances.get_mut(place).unwrap();
            let (mut old, _port) = std::mem::replace(instance, self.start(place).await);
            if round % 4 < 2 {
                old.kill();
            } else {
                old.terminate();
                timing::until("it exits", timing::timeout(), || !old.runs()).await;
            }
        }
    }

    fn pause(&self, millis: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.random.borrow_mut().random_range(millis))
    }

    /// Sends one request to any instance. Returns the body of a 200.
    async fn request(&self, boleto: u64, cents: u64, patience: Duration) -> Option<String> {
        let address = (*self
            .addresses
            .borrow()
            .choose(&mut self.random.borrow_mut())?)?;
        let path = format!("/boletos/{boleto}/pay");
        let json = format!(r#"{{"cents": {cents}}}"#);
        let call = async { Call::post(address, &path, &json).await?.response().await };
        let response = timeout(patience, call).await.ok()?.ok()?;
        assert!(!response.content.contains("127.0.0.1"), "{response:?}");
        self.statuses.borrow_mut().insert(response.status);
        (response.status == 200).then_some(response.content)
    }

    /// Retries until it has a receipt, and often disconnects before the response. Its patience
    /// grows, or the clients' retries would keep a slow machine too busy to answer any in time.
    async fn pay(&self, boleto: u64) -> String {
        let mut attempts = 0;
        loop {
            let patience = self.pause(50..1_500) * (1 + attempts / 3);
            attempts += 1;
            if let Some(receipt) = self.request(boleto, 100 + boleto, patience).await {
                return receipt;
            }
            sleep(self.pause(300..1_500)).await;
        }
    }

    /// Takes the guide's steps for an operator, but leaves the charged boletos to the job.
    async fn free_unpaid_boletos(&self) -> ! {
        loop {
            let marks = list_marks(&self.lock_url).await;
            sleep(2 * LATE_CHARGE).await;
            for (key, expires_at) in marks {
                let boleto = key.strip_prefix("boleto:").unwrap().parse().unwrap();
                if self.bank.charges_of(boleto).is_empty() {
                    let edits = [("boleto:42", &*key), ("TIME", &*expires_at)];
                    let output = run_page_command(&self.lock_url, "--not-done", &edits).await;
                    // The job or a retry may hold the key, which is exit code 3.
                    assert!(matches!(output.code, 0 | 3), "{output:?}");
                }
            }
        }
    }

    /// Pays all boletos, with two clients for each. Returns their receipts.
    async fn pay_all(&self, instances: &mut [(Child, Port); 2]) -> Vec<Vec<String>> {
        let started = Cell::new(0);
        let clients = (0..BOLETOS).map(async |boleto| {
            sleep(Duration::from_millis(40 * boleto)).await;
            started.set(started.get() + 1);
            join_all([self.pay(boleto), self.pay(boleto)]).await
        });
        let faults = self.disturb(instances, || started.get() < BOLETOS);
        let run = async { tokio::join!(join_all(clients), faults).0 };
        let receipts = tokio::select! {
            receipts = timeout(LONGEST_RUN, run) => receipts.expect("all are paid"),
            never = self.free_unpaid_boletos() => never,
        };
        // A second charge may still be on its way.
        sleep(LATE_CHARGE).await;
        receipts
    }
}

async fn assert_each_boleto_is_paid_once(lock_url: String) {
    let site = Site::new(lock_url, true).await;
    let mut instances = [site.start(0).await, site.start(1).await];
    let receipts = site.pay_all(&mut instances).await;
    for (boleto, receipts) in (0..).zip(receipts) {
        let charges = site.bank.charges_of(boleto);
        let [charge] = &charges[..] else {
            panic!("boleto {boleto}: {charges:?}")
        };
        let receipt = format!(r#"{{"number":{},"cents":{}}}"#, charge.number, 100 + boleto);
        assert_eq!(receipts, [receipt.as_str(); 2]);
        assert_eq!(site.request(boleto, 5, timing::timeout()).await, None);
    }
    let statuses = site.statuses.take();
    assert!(
        statuses.is_superset(&[200, 402, 409, 422, 504].into()),
        "{statuses:?}"
    );
    let locks = LockManager::from_url(&site.lock_url).unwrap();
    assert_eq!(
        locks.list_interrupted("boleto:*").await.unwrap(),
        Default::default()
    );
}

#[tokio::test]
async fn each_boleto_ends_with_one_charge_and_one_receipt_on_redis() {
    let redis = RedisServer::start_durable();
    assert_each_boleto_is_paid_once(redis.url()).await;
}

#[tokio::test]
async fn each_boleto_ends_with_one_charge_and_one_receipt_on_postgres() {
    let postgres = PostgresServer::start(&["fsync=off"]);
    postgres.create("boletos");
    assert_each_boleto_is_paid_once(tests::postgres::url(&postgres.address(), "boletos")).await;
}

#[tokio::test]
async fn without_start_effect_the_same_service_charges_twice() {
    let redis = RedisServer::start_durable();
    let site = Site::new(redis.url(), false).await;
    let mut instances = [site.start(0).await, site.start(1).await];
    site.pay_all(&mut instances).await;
    assert!((0..BOLETOS).any(|boleto| site.bank.charges_of(boleto).len() > 1));
}
