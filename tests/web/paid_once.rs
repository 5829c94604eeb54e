//! Services in processes of their own pay boletos over HTTP, and a bank outside of them counts the charges.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use examples::{Call, Response};
use futures_util::{StreamExt, stream};
use tests::{Child, RedisServer, timing, wire};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::client::{Close, Outcome};

const BOLETOS: u64 = 200;
/// The bank keeps the first charge of each such boleto open until the test lets it go.
const HELD_EVERY: u64 = 25;

/// A charge that the bank keeps open until this is dropped.
struct Held {
    process: u32,
    _open: oneshot::Sender<()>,
}

struct Bank {
    address: SocketAddr,
    /// For each boleto, whether each of its charges knew of an interrupted attempt.
    charges: Arc<Mutex<BTreeMap<u64, Vec<bool>>>>,
}

impl Bank {
    async fn open() -> (Self, mpsc::UnboundedReceiver<Held>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (address, charges) = (listener.local_addr().unwrap(), Arc::default());
        let bank = Self { address, charges };
        let (charges, (hold, held)) = (Arc::clone(&bank.charges), mpsc::unbounded_channel());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (charges, hold) = (Arc::clone(&charges), hold.clone());
                tokio::spawn(async move {
                    let (mut stream, mut order) =
                        (tokio::io::BufReader::new(stream), String::new());
                    drop(stream.read_line(&mut order).await);
                    let [id, told, process] = order.split_whitespace().collect::<Vec<_>>()[..]
                    else {
                        return;
                    };
                    let id: u64 = id.parse().unwrap();
                    let count = {
                        let mut charges = charges.lock().unwrap();
                        let of_boleto = charges.entry(id).or_default();
                        of_boleto.push(told == "true");
                        of_boleto.len()
                    };
                    if count == 1 && id.is_multiple_of(HELD_EVERY) {
                        let (process, (_open, closed)) =
                            (process.parse().unwrap(), oneshot::channel());
                        drop(hold.send(Held { process, _open }));
                        drop(closed.await);
                    }
                    timing::pass(timing::millis(30)).await;
                    drop(
                        stream
                            .write_all(format!("receipt {id}.{count}").as_bytes())
                            .await,
                    );
                });
            }
        });
        (bank, held)
    }

    fn charges(&self) -> BTreeMap<u64, Vec<bool>> {
        self.charges.lock().unwrap().clone()
    }
}

struct Service {
    child: Child,
    address: SocketAddr,
}

impl Service {
    fn start(framework: &str, redis: &RedisServer, bank: &Bank, lease: Duration) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paying_service"));
        command
            .arg(framework)
            .env("LOCK_URL", redis.url())
            .env("BANK", bank.address.to_string());
        command
            .env("LEASE_MS", lease.as_millis().to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped());
        let (mut child, mut line) = (Child::start(command).unwrap(), String::new());
        BufReader::new(child.pipes().stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let address = line.trim().parse().unwrap();
        Self { child, address }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_gives_up_twice_is_charged_once() {
    for (framework, close) in [
        ("axum", Close::Fin),
        ("axum", Close::Rst),
        ("actix", Close::Fin),
        ("actix", Close::Rst),
    ] {
        let (redis, (bank, mut held)) = (RedisServer::start_durable(), Bank::open().await);
        let (raw, service) = (
            redis.raw(),
            Service::start(framework, &redis, &bank, timing::long_lease()),
        );
        let post = async || Call::post(service.address, "/run/25", "").await.unwrap();
        let waiting = async |count: u64| {
            let is_reached = || raw.run::<u64>(&["ZCARD", &wire::queue("boleto:25")]) == count;
            timing::until("so many wait", timing::timeout(), is_reached).await;
        };
        let first = post().await;
        let charge = timing::soon("the bank is charged", held.recv()).await;
        first.close(close);
        let second = post().await;
        waiting(1).await;
        second.close(close);
        // its function hasn't begun, so it leaves the queue
        waiting(0).await;
        let third = post().await;
        waiting(1).await;
        drop(charge);
        assert_eq!(third.expect(200).await.content, "receipt 25.1");
        assert_eq!(bank.charges(), [(25, vec![false])].into(), "{framework}");
    }
}

/// Four services pay all boletos. Clients give up at random, and retry until they have an answer. Whenever the bank holds a charge, `end`
/// ends its process, and a new one takes its place. Returns the charges and the last response for each boleto.
async fn pay_all(
    kind: &str,
    lease: Duration,
    end: fn(&mut Child),
) -> (BTreeMap<u64, Vec<bool>>, Vec<(u64, Response)>) {
    let (redis, (bank, mut held)) = (RedisServer::start_durable(), Bank::open().await);
    let start = |number: usize| Service::start(["axum", "actix"][number % 2], &redis, &bank, lease);
    let mut services: Vec<_> = (0..4).map(start).collect();
    let addresses = Mutex::new(
        services
            .iter()
            .map(|service| service.address)
            .collect::<Vec<_>>(),
    );
    let client = async |id: u64| loop {
        let address = addresses.lock().unwrap()[rand::random_range(0..4)];
        let request = async {
            Call::post(address, &format!("/{kind}/{id}"), "")
                .await?
                .response()
                .await
        };
        let client_timeout =
            timing::millis([rand::random_range(1..40), 500][rand::random_range(0..2)]);
        match tokio::time::timeout(client_timeout, request).await {
            Ok(Ok(response))
                if response.status == 200 || response.content.contains("lock-interrupted") =>
            {
                return (id, response);
            }
            Ok(Ok(response)) => assert_eq!(response.status, 503, "{response:?}"),
            Ok(Err(_)) | Err(_) => {}
        }
    };
    let mut ended = Vec::new();
    let deployment = async {
        while let Some(charge) = held.recv().await {
            if let Some(place) = services
                .iter()
                .position(|service| service.child.id() == charge.process)
            {
                let mut old = std::mem::replace(&mut services[place], start(place));
                addresses.lock().unwrap()[place] = services[place].address;
                end(&mut old.child);
                ended.push(old);
            }
        }
    };
    let clients = stream::iter(1..=BOLETOS)
        .map(client)
        .buffer_unordered(16)
        .collect();
    let responses = tokio::select! {
        responses = tokio::time::timeout(timing::timeout() * 6, clients) => responses.unwrap(),
        () = deployment => unreachable!("the bank stays open"),
    };
    assert!(
        ended.len() >= 2,
        "only {} processes were replaced",
        ended.len()
    );
    for mut old in ended {
        timing::until("the old process ends", timing::timeout(), || {
            !old.child.runs()
        })
        .await;
    }
    (bank.charges(), responses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeouts_and_a_rolling_restart_charge_each_boleto_once() {
    let (charges, responses) = pay_all("run", timing::long_lease(), Child::terminate).await;
    assert_eq!(charges, (1..=BOLETOS).map(|id| (id, vec![false])).collect());
    for (id, response) in responses {
        assert_eq!(response.content, format!("receipt {id}.1"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_kill_every_repeated_run_is_told() {
    let (charges, responses) = pay_all("run", timing::crash_lease(), Child::kill).await;
    assert!(responses.iter().all(|(_, response)| response.status == 200));
    for (id, told) in charges {
        assert!(told[1..].iter().all(|told| *told), "boleto {id}: {told:?}");
        assert!(
            told.len() > 1 || !id.is_multiple_of(HELD_EVERY),
            "boleto {id} was killed, and not repeated"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_kill_refuse_charges_no_boleto_twice() {
    let (charges, responses) = pay_all("refuse", timing::crash_lease(), Child::kill).await;
    assert!(charges.values().all(|told| told == &[false]), "{charges:?}");
    for (id, response) in responses
        .iter()
        .filter(|(id, _)| id.is_multiple_of(HELD_EVERY))
    {
        assert_eq!(response.status, 409, "boleto {id}: {response:?}");
    }
}

/// What a client reads if a handler has begun its work, and then doesn't get another lock.
#[tokio::test]
async fn the_response_to_an_inner_refusal_says_that_work_has_begun() {
    use axum::response::IntoResponse;
    use lockruntime::LockManager;

    let (locks, day) = (LockManager::memory(), Duration::from_secs(24 * 60 * 60));
    let _ledger = locks.lock("ledger").acquire().await.unwrap();
    let book = || locks.lock("ledger").try_acquire();
    let misused = locks
        .lock("order")
        .run(|| {
            locks
                .lock("order")
                .once(day)
                .on_interrupted(lockruntime::OnInterrupted::Run)
                .run(async || Ok::<_, ()>(()))
        })
        .await;
    for (error, status, name, retry_after) in [
        (book().await.unwrap_err(), 409, "lock-busy", true),
        (
            locks.lock("order").run(book).await.unwrap().unwrap_err(),
            409,
            "lock-half-way",
            false,
        ),
        (
            misused.unwrap().unwrap_err(),
            500,
            "lock-misconfigured",
            false,
        ),
    ] {
        let (head, body) = error.into_response().into_parts();
        let body =
            String::from_utf8(axum::body::to_bytes(body, 1_024).await.unwrap().into()).unwrap();
        assert_eq!(
            (
                head.status.as_u16(),
                head.headers.contains_key("retry-after")
            ),
            (status, retry_after),
            "{body}"
        );
        assert!(
            body.contains(name) && !body.contains("was not processed"),
            "{body}"
        );
    }
}
