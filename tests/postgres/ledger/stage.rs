//! The servers and processes of a run, and their faults.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::time::SystemTime;

use futures_util::{StreamExt, stream};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sqlx::PgPool;
use tests::server::Folder;
use tests::topology::{Sentinel, Topology};
use tests::{Child, timing};
use tests_postgres::{CommitProxy, Fault as Break, Postgres, ROLE, pool};

use crate::judge::Evidence;
use crate::worker::{Order, Payer};

const WORKERS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// `kill -9` of a process with an open transaction.
    Kill,
    /// `kill -STOP` of such a process, for longer than its lease.
    Pause,
    FlushAll,
    /// Redis's master is killed.
    Failover,
    /// PostgreSQL stops without a checkpoint, and starts again.
    Restart,
}

/// The faults of one round. Connections break all the time.
pub(crate) const ROUND: [Fault; 9] = {
    use Fault::{Failover, FlushAll, Kill, Pause, Restart};
    [
        Kill, Kill, Kill, Kill, Pause, Pause, FlushAll, Failover, Restart,
    ]
};

pub(crate) struct Stage {
    workers: Vec<Child>,
    order: Order,
    proxy: CommitProxy,
    admin: PgPool,
    postgres: Postgres,
    redis: Sentinel,
    counts: BTreeMap<Fault, usize>,
    _folder: Folder,
}

impl Stage {
    /// Returns when the first payments are in the ledger.
    pub(crate) async fn start(with_transaction: bool, seed: u64) -> Self {
        let postgres = Postgres::start(&[]).await;
        postgres.create_bank("bank", "read committed").await;
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let choose = move || {
            let mut random = random.lock().expect("nobody panics under it");
            let breaks = [Break::RequestLost, Break::ReplyLost, Break::ReplyLost];
            // only `transaction` ends a transaction that stays open; in the control, these would pile up
            let half_open = with_transaction && random.random_ratio(1, 200);
            let broken = random.random_ratio(1, 20);
            let fault = breaks.choose(&mut random).copied().filter(|_| broken);
            fault.or(half_open.then_some(Break::HalfOpen))
        };
        let proxy = CommitProxy::before(postgres.server.port(), choose).await;
        let (redis, folder) = (Sentinel::start(), Folder::new("ledger"));
        let order = Order {
            locks: redis.url_in("ledger"),
            database: format!("postgres://{ROLE}@127.0.0.1:{}/bank", proxy.port()),
            with_transaction,
            start: SystemTime::now(),
            journal: folder.path().join("journal"),
        };
        let stage = Self {
            workers: (0..WORKERS).map(|place| worker(&order, place)).collect(),
            order,
            proxy,
            admin: pool(&postgres.url("postgres", "bank"), 1),
            postgres,
            redis,
            counts: BTreeMap::new(),
            _folder: folder,
        };
        stage.progress().await;
        stage
    }

    /// Causes a fault, ends it, and waits until payments are made again.
    pub(crate) async fn strike(&mut self, fault: Fault, random: &mut StdRng) {
        match fault {
            Fault::Kill => {
                let place = self.stop_in_transaction(random).await;
                self.worker(place).kill();
                *self.worker(place) = worker(&self.order, place);
            }
            Fault::Pause => {
                let place = self.stop_in_transaction(random).await;
                timing::pass(timing::lease().mul_f64(random.random_range(1.2..2.5))).await;
                self.worker(place).resume();
            }
            Fault::FlushAll => {
                let master = self.redis.master();
                self.redis.server(master).raw().run::<()>(&["FLUSHALL"]);
            }
            Fault::Failover => {
                let master = self.redis.master();
                self.redis.server(master).kill();
                let replaced = || self.redis.master() != master;
                timing::until("another master", timing::timeout() * 3, replaced).await;
                self.redis.server(master).restart();
                self.redis.settle();
            }
            Fault::Restart => {
                let server = &mut self.postgres.server;
                server.crash().expect("PostgreSQL stops");
                server.start().expect("PostgreSQL starts");
            }
        }
        *self.counts.entry(fault).or_default() += 1;
        self.progress().await;
    }

    fn worker(&mut self, place: usize) -> &mut Child {
        self.workers.get_mut(place).expect("there is such a worker")
    }

    /// Stops a process at a moment at which it has written a payment and not committed it.
    async fn stop_in_transaction(&mut self, random: &mut StdRng) -> usize {
        let sql = "SELECT EXISTS (SELECT FROM pg_stat_activity JOIN pg_locks USING (pid) \
            WHERE application_name = $1 AND relation = 'ledger'::regclass)";
        let search = async {
            loop {
                let place = random.random_range(0..WORKERS);
                self.worker(place).stop();
                let is_open = sqlx::query_scalar(sql).bind(place.to_string());
                if let Ok(true) = is_open.fetch_one(&self.admin).await {
                    return place;
                }
                self.worker(place).resume();
                timing::pass(timing::tick()).await;
            }
        };
        timing::soon("a process is in a transaction", search).await
    }

    async fn progress(&self) {
        let rows = async || {
            let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM ledger");
            timing::pass(timing::tick()).await;
            count.fetch_one(&self.admin).await.expect("PostgreSQL runs")
        };
        let before = rows().await;
        timing::until_async("payments are made", || async { rows().await > before + 10 }).await;
    }

    pub(crate) fn has_had_all_faults(&self) -> bool {
        ROUND.iter().all(|fault| self.counts.contains_key(fault)) && self.proxy.faults() > 0
    }

    pub(crate) fn faults(&self) -> String {
        let broken = self.proxy.faults();
        format!("faults: {:?}, and {broken} broken commits", self.counts)
    }

    /// Ends the processes, and requests every payment once more, without faults.
    pub(crate) async fn end(mut self) -> Evidence {
        self.workers.clear();
        let last = self.order.due();
        let calm = Order {
            database: self.postgres.url(ROLE, "bank"),
            ..self.order.clone()
        };
        let ledger = async || {
            let rows = sqlx::query_as("SELECT payment::bigint, receipt FROM ledger");
            rows.fetch_all(&self.admin).await.expect("PostgreSQL runs")
        };
        let under_faults = ledger().await.len();
        let payer = Payer::new(&calm);
        let pay = |id| timing::soon("a payment without faults", payer.pay(id));
        stream::iter(0..=last).for_each_concurrent(6, pay).await;
        let journal = std::fs::read_to_string(&calm.journal).expect("it was written");
        // a process may have been killed in the middle of a line
        let lines = journal.lines().flat_map(serde_json::from_str);
        Evidence {
            last,
            under_faults,
            ledger: ledger().await,
            lines: lines.collect(),
        }
    }
}

fn worker(order: &Order, place: usize) -> Child {
    let order = Order {
        database: format!("{}?application_name={place}", order.database),
        ..order.clone()
    };
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    let order = serde_json::to_string(&order).expect("it is plain data");
    command.args(["--worker", &order]);
    Child::start(command).expect("this program can be started")
}
