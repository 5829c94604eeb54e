//! The steps for a rolling restart in `docs/backends/failover.md`, under steady payments.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tests::topology::{MASTER, Topology, is_master};
use tests::wire::ENVIRONMENT;
use tests::{RedisServer, timing};
use tokio::task::JoinHandle;

use super::promotions::{await_files, await_listed, start_cluster, start_sentinel};
use super::{Bank, checked};

/// Pays one new key after another.
struct Payer {
    url: String,
    bank: Arc<Bank>,
    is_over: Arc<AtomicBool>,
    /// Returns the keys that it has charged.
    task: JoinHandle<Vec<String>>,
}

impl Payer {
    fn start(topology: &impl Topology) -> Self {
        let url = topology.url_in(ENVIRONMENT);
        let locks = checked(&url).build().unwrap();
        let bank = Arc::<Bank>::default();
        let is_over = Arc::<AtomicBool>::default();
        let own_bank = Arc::clone(&bank);
        let must_stop = Arc::clone(&is_over);
        let task = tokio::spawn(async move {
            let mut charged = Vec::new();
            for number in (0_u32..).take_while(|_| !must_stop.load(SeqCst)) {
                let key = format!("rolling:{number}");
                let before = own_bank.charges();
                let paid = own_bank.pay(&locks, &key).await;
                if own_bank.charges() > before {
                    charged.push(key);
                } else {
                    assert!(paid.unwrap_err().is_safe_to_retry());
                }
                timing::pass(timing::millis(20)).await;
            }
            charged
        });
        Self {
            url,
            bank,
            is_over,
            task,
        }
    }

    fn await_payments(&self) {
        let before = self.bank.charges();
        timing::block_until("payments go on", timing::timeout() * 3, || {
            self.bank.charges() > before + 3
        });
    }

    /// Retries each charged key in a new process.
    async fn assert_no_second_charge(self) {
        self.is_over.store(true, SeqCst);
        let charged = self.task.await.unwrap();
        let locks = checked(&self.url).build().unwrap();
        for key in &charged {
            // A failover can lose a result, and its mark then refuses the retry.
            let paid = self.bank.pay(&locks, key).await;
            assert!(matches!(
                paid,
                Ok(()) | Err(lockruntime::LockError::Interrupted { .. })
            ));
        }
        assert_eq!(self.bank.charges() as usize, charged.len());
    }
}

fn restart(server: &mut RedisServer) {
    server.kill();
    server.restart_from_its_file();
}

fn await_link(replica: &RedisServer) {
    let raw = replica.raw();
    timing::block_until("the replica is in sync", timing::timeout() * 3, || {
        let text: String = raw.attempt(&["INFO", "replication"]).unwrap_or_default();
        text.contains("master_link_status:up")
    });
}

fn restart_replica(topology: &mut impl Topology, replica: usize, payer: &Payer) {
    restart(topology.server(replica));
    await_link(topology.server(replica));
    await_files(topology);
    payer.await_payments();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_on_sentinel_pays_each_key_once() {
    let mut sentinel = start_sentinel();
    let payer = Payer::start(&sentinel);
    payer.await_payments();
    restart_replica(&mut sentinel, 1, &payer);
    restart_replica(&mut sentinel, 2, &payer);

    let leader = sentinel.sentinels[0].raw();
    timing::block_until("a failover starts", timing::timeout(), || {
        leader
            .attempt::<()>(&["SENTINEL", "FAILOVER", MASTER])
            .is_ok()
    });
    await_link(&sentinel.servers()[0]);
    sentinel.settle();
    restart_replica(&mut sentinel, 0, &payer);

    for server in &mut sentinel.sentinels {
        restart(server);
        let raw = server.raw();
        timing::block_until("it has its quorum", timing::timeout(), || {
            raw.attempt::<()>(&["SENTINEL", "CKQUORUM", MASTER]).is_ok()
        });
        payer.await_payments();
    }
    payer.assert_no_second_charge().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_of_a_cluster_pays_each_key_once() {
    let (mut cluster, ..) = start_cluster();
    let payer = Payer::start(&cluster);
    payer.await_payments();
    for master in 0..3 {
        let replica = cluster.replica_of(master).unwrap();
        restart_replica(&mut cluster, replica, &payer);
        await_listed(&cluster, master, replica);
        cluster.settle();

        let raw = cluster.servers()[replica].raw();
        raw.run::<()>(&["CLUSTER", "FAILOVER"]);
        timing::block_until("they have swapped", timing::timeout(), || is_master(&raw));
        await_link(&cluster.servers()[master]);

        restart_replica(&mut cluster, master, &payer);
        await_listed(&cluster, replica, master);
        cluster.settle();
    }
    payer.assert_no_second_charge().await;
}
