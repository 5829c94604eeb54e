//! The servers and processes of a run, and their faults.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::time::SystemTime;

use futures_util::{StreamExt, stream};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sqlx::{AssertSqlSafe, PgPool};
use tests::server::Folder;
use tests::topology::{Sentinel, Topology};
use tests::wire::APP;
use tests::{Child, timing};
use tests_postgres::{CommitProxy, Fault as Break, Postgres, ROLE, execute, pool};

use crate::Arguments;
use crate::bank::{POOL, Way};
use crate::census::Census;
use crate::judge::{Connections, Evidence};
use crate::outage::Relay;
use crate::worker::{Line, Order, Payer};

const WORKERS: usize = 4;
const ENVIRONMENT: &str = "ledger";
/// How many connections a manager has to PostgreSQL, by default.
const MANAGER: u32 = 6;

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
    /// Somebody locks the ledger, as `CREATE INDEX` does. The workers drop their calls while the statements wait.
    TableLocked,
    /// All connections end, and logins are refused with an unknown code for longer than a lease.
    Outage,
}

pub(crate) struct Stage {
    workers: Vec<Child>,
    order: Order,
    ways: &'static [Way],
    /// How many connections one process may have.
    allowed: u32,
    relay: Relay,
    proxy: CommitProxy,
    census: Census,
    admin: PgPool,
    postgres: Postgres,
    /// Without one, the locks are in PostgreSQL, or all processes use `within`.
    redis: Option<Sentinel>,
    counts: BTreeMap<Fault, usize>,
    _folder: Folder,
}

impl Stage {
    /// Returns when the first payments are in the ledger.
    pub(crate) async fn start(arguments: &Arguments) -> Self {
        let (with_transaction, seed) = (!arguments.without_transaction, arguments.seed);
        let ways = arguments.ways();
        let has_within = ways.contains(&Way::Within);
        // with this delay, a crash is likely to lose the last commits that didn't wait for the disk
        let postgres = Postgres::start(&["wal_writer_delay=10s"]).await;
        postgres.create_bank("bank", "read committed").await;
        let superuser = postgres.url("postgres", "bank");
        // the control is about double payments, so it must not lose any
        if with_transaction {
            let setting = format!("ALTER ROLE {ROLE} SET synchronous_commit = off");
            execute(&superuser, &setting).await;
        }
        // Nobody evicts in such a run, so only this ends a transaction that stays open. Some pauses are shorter, and some are longer.
        if has_within {
            let limit = (timing::lease() * 3 / 2).as_millis();
            let setting =
                format!("ALTER ROLE {ROLE} SET idle_in_transaction_session_timeout = {limit}");
            execute(&superuser, &setting).await;
        }
        // a caller of `within` also commits after a replay, so there are about four times as many commits
        let commits_per_half_open = if has_within { 800 } else { 200 };
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let choose = move || {
            let mut random = random.lock().expect("nobody panics under it");
            let breaks = [Break::RequestLost, Break::ReplyLost, Break::ReplyLost];
            // nothing in the control ends a transaction that stays open, so these would pile up
            let half_open = with_transaction && random.random_ratio(1, commits_per_half_open);
            let broken = random.random_ratio(1, 20);
            let fault = breaks.choose(&mut random).copied().filter(|_| broken);
            fault.or(half_open.then_some(Break::HalfOpen))
        };
        let proxy = CommitProxy::before(postgres.server.port(), choose).await;
        let relay = Relay::before(proxy.port()).await;
        let redis = (!arguments.locks_in_postgres && !arguments.within).then(Sentinel::start);
        let database = format!("postgres://{ROLE}@127.0.0.1:{}/bank", relay.port);
        let folder = Folder::new("ledger");
        let order = Order {
            driver: arguments.driver,
            locks: (redis.as_ref())
                .map_or_else(|| database.clone(), |redis| redis.url_in(ENVIRONMENT)),
            database,
            way: way_of(ways, 0),
            start: SystemTime::now(),
            journal: folder.path().join("journal"),
        };
        let stage = Self {
            workers: (0..WORKERS)
                .map(|place| worker(&order, ways, place))
                .collect(),
            order,
            ways,
            allowed: POOL
                + if arguments.locks_in_postgres {
                    MANAGER
                } else {
                    0
                },
            relay,
            proxy,
            census: Census::start(&superuser),
            admin: pool(&superuser, 1),
            postgres,
            redis,
            counts: BTreeMap::new(),
            _folder: folder,
        };
        stage.progress().await;
        stage
    }

    /// The faults of one round. Connections break all the time.
    pub(crate) fn round(&self) -> Vec<Fault> {
        use Fault::{Failover, FlushAll, Kill, Outage, Pause, Restart, TableLocked};
        let mut round = vec![
            Kill,
            Kill,
            Kill,
            Kill,
            Pause,
            Pause,
            Restart,
            TableLocked,
            Outage,
        ];
        round.extend(self.redis.iter().flat_map(|_| [FlushAll, Failover]));
        round
    }

    /// Causes a fault, ends it, and waits until payments are made again.
    pub(crate) async fn strike(&mut self, fault: Fault, random: &mut StdRng) {
        match fault {
            Fault::Kill => {
                let place = self.stop_in_transaction(random).await;
                self.worker(place).kill();
                *self.worker(place) = worker(&self.order, self.ways, place);
            }
            Fault::Pause => {
                let place = self.stop_in_transaction(random).await;
                timing::pass(timing::lease().mul_f64(random.random_range(1.2..2.5))).await;
                self.worker(place).resume();
            }
            Fault::FlushAll => {
                let redis = self.redis.as_mut().expect("its round has this fault");
                let master = redis.master();
                redis.server(master).raw().run::<()>(&["FLUSHALL"]);
            }
            Fault::Failover => {
                let redis = self.redis.as_mut().expect("its round has this fault");
                let master = redis.master();
                redis.server(master).kill();
                let replaced = || redis.master() != master;
                timing::until("another master", timing::timeout() * 3, replaced).await;
                redis.server(master).restart();
                redis.settle();
            }
            Fault::TableLocked => {
                // statements also wait behind the request for the lock, so the timeout counts that time too
                let time = (timing::lease() * 2).as_millis();
                let sql = format!(
                    "SET LOCAL statement_timeout = {time}; DO $$ BEGIN LOCK ledger IN SHARE MODE; PERFORM pg_sleep(3600);
                     EXCEPTION WHEN query_canceled THEN NULL; END $$"
                );
                let locked = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&self.admin);
                std::fs::write(self.order.locked(), "").expect("the folder is writable");
                locked.await.expect("PostgreSQL runs");
                std::fs::remove_file(self.order.locked()).expect("it was just written");
            }
            Fault::Outage => {
                self.relay.set_down(true);
                timing::pass(timing::lease().mul_f64(random.random_range(1.2..2.0))).await;
                self.relay.set_down(false);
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
        let has_dropped = self
            .lines()
            .iter()
            .any(|line| matches!(line, Line::Dropped));
        (self.round().iter()).all(|fault| self.counts.contains_key(fault))
            && self.proxy.faults() > 0
            && self.relay.refused() > 0
            && has_dropped
    }

    /// How many results `within` and `transaction` have committed. Only `transaction` writes a token.
    pub(crate) async fn results(&self) -> [i64; 2] {
        let sql = "SELECT count(*) FILTER (WHERE token = 0), count(*) FILTER (WHERE token > 0) \
            FROM lockruntime.commits WHERE result IS NOT NULL";
        let counts = sqlx::query_as::<_, (i64, i64)>(sql).fetch_one(&self.admin);
        counts.await.expect("PostgreSQL runs").into()
    }

    /// A run with two ways only shows that they share results if each has stored some.
    pub(crate) async fn has_mixed_results(&self) -> bool {
        self.ways.len() == 1 || !self.results().await.contains(&0)
    }

    pub(crate) fn faults(&self) -> String {
        let (broken, refused) = (self.proxy.faults(), self.relay.refused());
        format!(
            "faults: {:?}, {broken} broken commits, {refused} refused logins",
            self.counts
        )
    }

    fn lines(&self) -> Vec<Line> {
        let journal = std::fs::read_to_string(&self.order.journal).expect("it was written");
        // a process may have been killed in the middle of a line
        journal.lines().flat_map(serde_json::from_str).collect()
    }

    /// Ends the processes, and requests every payment once more, without faults.
    pub(crate) async fn end(mut self) -> Evidence {
        self.workers.clear();
        let connections = Connections {
            most: self.census.most(),
            allowed: self.allowed * u32::try_from(WORKERS).expect("they are few"),
        };
        let last = self.order.due();
        let calm = Order {
            database: self.postgres.url(ROLE, "bank"),
            ..order_for(&self.order, way_of(self.ways, 0))
        };
        let ledger = async || {
            let rows = sqlx::query_as("SELECT payment::bigint, receipt FROM ledger");
            rows.fetch_all(&self.admin).await.expect("PostgreSQL runs")
        };
        let under_faults = ledger().await.len();
        let payer = &Payer::new(&calm);
        let pay = |id| timing::until_async("a payment without faults", move || payer.pay(id));
        stream::iter(0..=last).for_each_concurrent(6, pay).await;
        Evidence {
            last,
            under_faults,
            ledger: ledger().await,
            lines: self.lines(),
            connections,
        }
    }
}

fn way_of(ways: &[Way], place: usize) -> Way {
    *ways.iter().cycle().nth(place).expect("a run has a way")
}

/// A process with `within` has no storage. Its `app` and `env` are those of the others, so that it has the same keys.
fn order_for(order: &Order, way: Way) -> Order {
    let locks = match way == Way::Within {
        true => format!("none://?app={APP}&env={ENVIRONMENT}"),
        false => order.locks.clone(),
    };
    Order {
        locks,
        way,
        ..order.clone()
    }
}

fn worker(order: &Order, ways: &[Way], place: usize) -> Child {
    let order = Order {
        database: format!("{}?application_name={place}", order.database),
        ..order_for(order, way_of(ways, place))
    };
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    let order = serde_json::to_string(&order).expect("it is plain data");
    command.args(["--worker", &order]);
    Child::start(command).expect("this program can be started")
}
