//! Two instances of a service, with their own Redis and database.
//!
//! Every payment inserts a row into `payments`, where a trigger pauses it until the test calls
//! [`Deployment::resume`]. So an event always hits the middle of the work, however slow the machine.

use std::sync::atomic::{AtomicU32, Ordering};

use examples::Call;
use lockruntime::LockManager;
use sqlx::{Executor, PgConnection, PgPool};
use tests::server::Folder;
use tests::{RedisServer, timing, wire};
use tests_postgres::connect;

use super::instance::Instance;
use super::table::Service;

const TABLES: &str = "
    CREATE TABLE charges (boleto bigint);
    CREATE TABLE boletos (id bigint PRIMARY KEY, payments bigint NOT NULL);
    CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
    INSERT INTO accounts VALUES (0, 0), (1, 100), (2, 100);
    CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(0); RETURN NEW; END';
    CREATE TRIGGER pause BEFORE INSERT ON payments FOR EACH ROW EXECUTE FUNCTION pause();";

pub(super) struct Deployment {
    pub(super) service: Service,
    /// The instance that the event hits.
    pub(super) first: Instance,
    pub(super) second: Instance,
    db: PgPool,
    pause: PgConnection,
    locks: LockManager,
    pub(super) redis: RedisServer,
    _folder: Folder,
}

impl Deployment {
    pub(super) async fn start(service: Service) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("events_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let migrations = super::within_service::MIGRATIONS.concat();
        let (url, db) = super::database(&name, &[&migrations, TABLES]).await;
        let mut pause = connect(&url).await;
        pause.execute("SELECT pg_advisory_lock(0)").await.unwrap();
        let redis = RedisServer::start_durable();
        let lock_url = redis.url();
        let folder = Folder::new("service");
        let start = || Instance::start_in(folder.path(), service.program, &url, Some(&lock_url));
        let (first, second) = tokio::join!(start(), start());
        Self {
            service,
            first,
            second,
            db,
            pause,
            locks: redis.manager(),
            redis,
            _folder: folder,
        }
    }

    /// Sends a user's request to pay 10 cents.
    pub(super) async fn send(&self, instance: &Instance, user: u8, id: u8) -> Call {
        let path = self
            .service
            .path
            .replace("{user}", &user.to_string())
            .replace("{id}", &id.to_string());
        let user = format!("Authorization: Bearer {user}");
        let key = format!("Idempotency-Key: {id}");
        Call::post_with(instance.address, &path, &[&user, &key], "10")
            .await
            .unwrap()
    }

    /// Sends request 1 of user 1 to the first instance, and returns in the middle of its work.
    pub(super) async fn start_work(&self) -> Call {
        let call = self.send(&self.first, 1, 1).await;
        self.until_blocked(self.service.batch).await;
        call
    }

    /// Sends that request to the second instance.
    pub(super) async fn retry(&self) -> Call {
        self.send(&self.second, 1, 1).await
    }

    pub(super) async fn resume(&mut self) {
        self.pause
            .execute("SELECT pg_advisory_unlock(0)")
            .await
            .unwrap();
    }

    /// Waits until this many calls are paused in their work, or wait for a key.
    pub(super) async fn until_blocked(&self, count: i64) {
        timing::until_async("the calls have arrived", async || {
            let locks = self.locks.list("*").await.unwrap().locks;
            let in_redis: i64 = locks
                .iter()
                .map(|lock| i64::try_from(lock.waiting).unwrap())
                .sum();
            in_redis + self.advisory_locks("NOT granted").await >= count
        })
        .await;
    }

    /// How many payments are in the middle of their work.
    pub(super) async fn paused(&self) -> i64 {
        self.advisory_locks("NOT granted AND mode = 'ShareLock'")
            .await
    }

    /// How many payments were made. Also checks that no transfer has created or lost money.
    pub(super) async fn effects(&self) -> i64 {
        assert_eq!(
            self.number("SELECT sum(balance)::bigint FROM accounts")
                .await,
            200
        );
        self.number(self.service.effects).await
    }

    pub(super) async fn are_keys_free(&self) -> bool {
        self.leases().is_empty() && self.advisory_locks("granted").await == 0
    }

    /// Sends SIGTERM to the first instance, and returns when that refuses locks or connections.
    /// actix-web only does so after its drain, which the paused work extends to 5 s.
    pub(super) async fn terminate(&mut self) {
        // Holding this key keeps the probe from paying if it arrives before the signal.
        let guard = self.locks.lock("boleto:0").acquire().await.unwrap();
        self.first.process.terminate();
        let probe = async || {
            Call::post(self.first.address, "/boletos/0/pay", "")
                .await?
                .response()
                .await
        };
        timing::until_async("the shutdown starts", async || {
            let response = timing::soon("the probe ends", probe()).await;
            response.map_or(true, |response| response.status == 503)
        })
        .await;
        // A shutdown that doesn't wait for the work gets time to show that.
        timing::pass(timing::moment()).await;
        guard.release().await.unwrap();
    }

    /// Expires all leases now, because the pages' last up to 30 s. Returns whether there were any.
    pub(super) fn expire_leases(&self) -> bool {
        let raw = self.redis.raw();
        let leases = self.leases();
        for record in &leases {
            // panics if the key would never have expired
            let _left = raw.left(record);
            raw.run::<()>(&["PEXPIRE", record, "0"]);
        }
        !leases.is_empty()
    }

    fn leases(&self) -> Vec<String> {
        self.redis.raw().keys(&wire::record("*"))
    }

    async fn advisory_locks(&self, condition: &str) -> i64 {
        let sql = format!(
            "SELECT count(*) FROM pg_locks JOIN pg_database ON oid = database
             WHERE datname = current_database() AND locktype = 'advisory' AND {condition}"
        );
        self.number(&sql).await
    }

    async fn number(&self, sql: &str) -> i64 {
        sqlx::query_scalar(sqlx::AssertSqlSafe(sql))
            .fetch_one(&self.db)
            .await
            .unwrap()
    }
}
