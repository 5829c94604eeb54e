//! PostgreSQL with a synchronous replica, and a PgBouncer in front of each. Every other worker goes through the poolers.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use tests::chaos::now;
use tests::chaos::plan::{Kind, Planned};
use tests::chaos::stalls::Probe;
use tests::fault::Proxy;
use tests::postgres::{DATABASE, Pooler, PostgresServer, ROLE, Sql};
use tests::server::Passwords;
use tests::{RedisServer, timing};

use super::{Clock, Stage};

/// Triggers record each ticket that joins a queue or gets a lock, in the request's own transaction.
const RECORDING: &str = "
    CREATE TABLE history (number bigint, holds boolean, id bytea, ticket text, caller bytea);
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        IF TG_TABLE_NAME = 'holders' THEN INSERT INTO history VALUES (NEW.token, true, NEW.id, NEW.ticket, NEW.caller);
        ELSE INSERT INTO history VALUES (NEW.number, false, NEW.id, NEW.ticket, NEW.caller); END IF;
        RETURN NULL;
    END $$;
    CREATE TRIGGER record AFTER INSERT ON lockruntime.holders FOR EACH ROW EXECUTE FUNCTION record();
    CREATE TRIGGER record AFTER INSERT ON lockruntime.waiters FOR EACH ROW EXECUTE FUNCTION record()";
const HISTORY: &str = "
    SELECT number, holds, ticket, convert_from(caller, 'UTF8')::json ->> 'pid', convert_from(key, 'UTF8')
    FROM history JOIN lockruntime.locks USING (id) ORDER BY number";

pub(super) struct Postgres {
    primary: PostgresServer,
    replica: PostgresServer,
    poolers: [Pooler; 2],
    /// The servers and then the poolers, in the order in which they were started.
    entrances: Vec<String>,
    port_of_primary: Arc<AtomicU16>,
    workers: AtomicUsize,
}

impl Postgres {
    pub(super) fn start() -> Self {
        let primary = PostgresServer::start(&[]);
        let role = format!("CREATE ROLE {} LOGIN IN ROLE {ROLE}", Passwords::USER);
        primary.sql(DATABASE).run(&format!("{role}; {RECORDING}"));
        let replica = primary.replica();
        let poolers = [&primary, &replica].map(|server| server.pooler(&[Passwords::USER]));
        let mut entrances = vec![primary.address(), replica.address()];
        entrances.extend(poolers.iter().map(Pooler::address));
        Self {
            port_of_primary: Arc::new(primary.port().into()),
            primary,
            replica,
            poolers,
            entrances,
            workers: AtomicUsize::new(0),
        }
    }

    fn end_connections(&self, listeners: bool) {
        self.primary.sql("postgres").run(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
             WHERE usename = '{}' AND (query LIKE '%LISTEN%' OR query = 'SELECT') = {listeners}",
            Passwords::USER
        ));
    }

    fn limit_connections(&self, most: i32) {
        let limit = format!("ALTER ROLE {} CONNECTION LIMIT {most}", Passwords::USER);
        self.primary.sql("postgres").run(&limit);
    }

    fn promote(&mut self) {
        self.replica.promote();
        std::mem::swap(&mut self.primary, &mut self.replica);
        (self.port_of_primary).store(self.primary.port(), Ordering::Relaxed);
    }
}

impl Stage for Postgres {
    fn servers(&self) -> Box<dyn Iterator<Item = &RedisServer> + '_> {
        Box::new(std::iter::empty())
    }

    fn entrances(&self) -> Vec<String> {
        self.entrances.clone()
    }

    fn locks_move(&self) -> bool {
        true
    }

    fn url(&self, proxies: &[Proxy]) -> String {
        let addresses: Vec<_> = proxies.iter().map(Proxy::address).collect();
        let (servers, poolers) = addresses.split_at(2);
        let is_pooled = self.workers.fetch_add(1, Ordering::Relaxed) % 2 == 1;
        let (hosts, direct) = (
            if is_pooled { poolers } else { servers }.join(","),
            servers.join(","),
        );
        format!("postgres://{hosts}/{DATABASE}?sslmode=disable&connect_timeout=1&listen={direct}")
    }

    fn watched(&self) -> Option<(&RedisServer, Clock)> {
        None
    }

    /// A durable commit, so that a slow replica counts too.
    fn probes(&self) -> Vec<Probe> {
        let (port, mut open) = (Arc::clone(&self.port_of_primary), None);
        vec![Box::new(move || {
            let port = port.load(Ordering::Relaxed);
            open = open.take().filter(|(of, _)| *of == port);
            open = (open.take())
                .or_else(|| Some((port, Sql::connect(port, "postgres", "postgres").ok()?)));
            open.take_if(|(_, sql)| {
                sql.attempt("SELECT pg_logical_emit_message(true, '', '')")
                    .is_err()
            });
            open.is_some()
        })]
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the plan has no others for PostgreSQL"
    )]
    fn disturb(&mut self, planned: &Planned) -> (u64, u64) {
        let (from, stay) = (now(), || timing::block(planned.length));
        match planned.kind {
            Kind::ServerRestarted => {
                self.primary.crash();
                stay();
                self.primary.restart();
            }
            Kind::ServerPaused | Kind::ReplicaPaused => {
                let is_primary = planned.kind == Kind::ServerPaused;
                let server = if is_primary {
                    &self.primary
                } else {
                    &self.replica
                };
                server.pause();
                stay();
                server.resume();
            }
            Kind::ClientsKilled => self.end_connections(false),
            Kind::SubscribersKilled => self.end_connections(true),
            Kind::ClientsRefused => {
                self.limit_connections(0);
                self.end_connections(false);
                self.end_connections(true);
                stay();
                self.limit_connections(-1);
            }
            Kind::PoolerRestarted => {
                self.poolers.iter_mut().for_each(Pooler::crash);
                stay();
                self.poolers.iter_mut().for_each(Pooler::restart);
            }
            Kind::MasterReplaced => {
                self.primary.crash();
                self.promote();
                self.replica.follow(&self.primary);
            }
            Kind::MasterFrozen => {
                self.primary.pause();
                self.promote();
                // the old primary runs beside the new one for a while, but can't commit durably without its replica
                self.replica.resume();
                timing::block(planned.length / 2);
                self.replica.follow(&self.primary);
            }
            other => unreachable!("{other:?} is no fault of PostgreSQL"),
        }
        if planned.kind == Kind::ServerRestarted {
            self.primary.commit_durably();
        }
        let to = now();
        // a recovery takes longer than planned, and without a pause the outages would join into one
        timing::block(timing::millis(600));
        (from, to)
    }

    fn write_order(&self, folder: &Path) {
        let (mut arrivals, mut grants) = (String::new(), String::new());
        let (mut known, mut waiting) = (HashSet::new(), HashMap::new());
        for row in self.primary.sql(DATABASE).run(HISTORY) {
            let [number, holds, ticket, process, key] = row.splitn(5, '|').collect::<Vec<_>>()[..]
            else {
                unreachable!("the statement has five columns");
            };
            let at = Clock::of_the_machine().boot_time(number.parse().expect("a number"));
            if holds == "f" {
                waiting.insert(ticket.to_owned(), process.to_owned());
            } else if let Some(process) = waiting.remove(ticket) {
                let arrived = known.len();
                writeln!(grants, "{at} {key} {process} {ticket} {arrived}")
                    .expect("a string grows");
            }
            if known.insert(ticket.to_owned()) {
                writeln!(arrivals, "{at} {key} {ticket}").expect("a string grows");
            }
        }
        for (name, text) in [("arrivals.txt", arrivals), ("grants.txt", grants)] {
            std::fs::write(folder.join(name), text).expect("the run's folder is writable");
        }
    }

    fn end(&self) -> Vec<String> {
        // the longest lease of a worker, because one may have died
        timing::block(timing::millis(2_000).max(timing::presence() * 2) + timing::millis(1_000));
        let left = self.primary.left_behind(DATABASE, "");
        left.iter()
            .map(|what| format!("left behind: {what}"))
            .collect()
    }
}
