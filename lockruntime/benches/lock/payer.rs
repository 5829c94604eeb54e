//! A payment that runs once for each key: with the attribute, and with a hand-written `SET NX`.

use std::sync::LazyLock;

use lockruntime::{LockError, LockManager, distributed_lock};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Script};

static STORE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('GET', KEYS[1]) == ARGV[1] then \
         redis.call('SET', KEYS[1], ARGV[2], 'PX', '86400000') end",
    )
});

/// Whether each call has a key of its own, or repeats a key that has a result.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Keys {
    New,
    Replayed,
}

#[derive(Clone)]
pub(crate) enum Payer {
    /// The baseline. It has no queue, renewal, fencing token, mark, fingerprint or serialization.
    ByHand(MultiplexedConnection),
    Once(LockManager),
}

impl Payer {
    pub(crate) async fn by_hand(address: &str) -> Self {
        let client = redis::Client::open(format!("redis://{address}/?protocol=resp3"));
        let client = client.expect("the test server's address is valid");
        // Replies can be slow on a busy machine.
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        Self::ByHand(connection.await.expect("the server runs"))
    }

    pub(crate) fn once(address: &str) -> Self {
        let locks = LockManager::from_url(&format!("redis://{address}?app=app&env=prod"));
        Self::Once(locks.expect("the test server's address is valid"))
    }

    /// Makes one call, and returns whether the payment ran. A task always replays the same key.
    pub(crate) async fn pay(&self, keys: Keys, task: usize) -> bool {
        let id = match keys {
            Keys::New => rand::random(),
            Keys::Replayed => u64::MAX - task as u64,
        };
        let mut ran = false;
        let receipt = match self {
            Self::ByHand(redis) => pay_by_hand(redis.clone(), id, &mut ran).await,
            Self::Once(locks) => pay(locks, id, &mut ran).await.expect("the key is free"),
        };
        assert!(receipt.ends_with("is paid"), "{receipt}");
        ran
    }
}

fn charge(id: u64, ran: &mut bool) -> String {
    *ran = true;
    format!("boleto {id} is paid")
}

#[distributed_lock(
    key = "boleto:<id>",
    once = "24h",
    on_interrupted = "run",
    fingerprint = "<id>",
    ignore(ran),
    wait = "5s",
    max_hold = "20s",
    manager = locks
)]
async fn pay(locks: &LockManager, id: u64, ran: &mut bool) -> Result<String, LockError> {
    Ok(charge(id, ran))
}

/// Needs Redis 7.0, which allows `NX` together with `GET`.
async fn pay_by_hand(mut redis: MultiplexedConnection, id: u64, ran: &mut bool) -> String {
    let key = format!("idempotency:app:prod:boleto:{id}");
    let owner = format!("pending {:032x}", rand::random::<u128>());
    let stored = redis::cmd("SET")
        .arg(&[&key, &owner, "NX", "GET", "PX", "30000"])
        .query_async(&mut redis)
        .await;
    if let Some(receipt) = stored.expect("the server runs") {
        return receipt;
    }
    let receipt = charge(id, ran);
    STORE
        .key(&key)
        .arg(&owner)
        .arg(&receipt)
        .invoke_async::<()>(&mut redis)
        .await
        .expect("the server runs");
    receipt
}
