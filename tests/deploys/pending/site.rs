//! The example's routes on their own database, with a bank that the tests control.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Json, Router, routing::post};
use examples::Call;
use lockruntime::LockManager;
use serde_json::json;
use sqlx::{PgPool, query_scalar};
use tests::postgres::PostgresServer;
use tests::timing;
use tests_postgres::{execute, pool};
use tokio::net::TcpListener;

use super::bank::{Bank, Status};
use super::{SCHEMA, job, payments, routes};
use crate::one_run::run_once;

static SERVER: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start(&["fsync=off"]));

#[derive(Default)]
pub struct Books {
    pub sent: Vec<String>,
    pub lookups: Vec<String>,
    pub statuses: HashMap<String, Status>,
    /// The bank still takes payments, but every response has this status.
    pub error: Option<StatusCode>,
}

impl Books {
    fn answer(&self, id: &str) -> Result<Json<Status>, StatusCode> {
        let status = self.statuses.get(id).copied().ok_or(StatusCode::NOT_FOUND);
        self.error.map_or(status, Err).map(Json)
    }
}

type SharedBooks = Arc<Mutex<Books>>;

fn bank_routes(books: SharedBooks) -> Router {
    let send = async |State(books): State<SharedBooks>, Path(id): Path<String>, _body: String| {
        let mut books = books.lock().unwrap();
        books.sent.push(id.clone());
        books.statuses.insert(id.clone(), Status::Pending);
        books.answer(&id)
    };
    let find = async |State(books): State<SharedBooks>, Path(id): Path<String>| {
        let mut books = books.lock().unwrap();
        books.lookups.push(id.clone());
        books.answer(&id)
    };
    let router = Router::new().route("/payments/{id}", post(send).get(find));
    router.with_state(books)
}

pub async fn serve(app: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app).into_future());
    address
}

/// Accounts 1 and 2 start with 1,000 cents each.
pub struct Site {
    pub db: PgPool,
    pub bank: Bank,
    pub locks: LockManager,
    pub address: SocketAddr,
    /// The address of the bank that keeps `books`.
    pub bank_address: SocketAddr,
    books: SharedBooks,
}

impl Site {
    pub async fn start() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("pending_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        SERVER.create(&name);
        let url = format!("postgres://postgres@{}/{name}", SERVER.address());
        execute(&url, SCHEMA).await;
        execute(&url, "INSERT INTO accounts VALUES (1, 1000), (2, 1000)").await;
        let db = pool(&url, 4);
        let books = SharedBooks::default();
        let bank_address = serve(bank_routes(books.clone())).await;
        let bank = Bank::new(format!("http://{bank_address}"), timing::timeout()).unwrap();
        let locks = LockManager::from_url(&tests::postgres::url(&SERVER.address(), &name)).unwrap();
        tests::calls::connect(&locks).await;
        let address = serve(routes::routes(locks.clone(), db.clone(), bank.clone())).await;
        Self {
            db,
            bank,
            locks,
            address,
            bank_address,
            books,
        }
    }

    pub async fn use_bank_at(&mut self, address: SocketAddr) {
        self.bank = Bank::new(format!("http://{address}"), timing::timeout()).unwrap();
        let app = routes::routes(self.locks.clone(), self.db.clone(), self.bank.clone());
        self.address = serve(app).await;
    }

    pub fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap()
    }

    pub async fn send(&self, account: i64, key: &str, order: &str) -> Call {
        let path = format!("/accounts/{account}/payments");
        let header = format!("Idempotency-Key: {key}");
        Call::post_with(self.address, &path, &[&header], order)
            .await
            .unwrap()
    }

    /// Returns the id of an accepted payment, or else the status.
    pub async fn pay(&self, account: i64, key: &str, order: &str) -> Result<String, u16> {
        let call = self.send(account, key, order).await;
        let response = call.response().await.unwrap();
        if response.status != 202 {
            return Err(response.status);
        }
        let mut body: HashMap<String, String> = serde_json::from_str(&response.content).unwrap();
        Ok(body.remove("id").unwrap())
    }

    pub fn set_status(&self, id: &str, status: Status) {
        self.books().statuses.insert(id.to_owned(), status);
    }

    pub async fn send_event(&self, id: &str, status: Status) -> u16 {
        let event = json!({ "id": id, "status": status }).to_string();
        let call = Call::post(self.address, "/webhook", &event).await.unwrap();
        call.response().await.unwrap().status
    }

    /// Changes a payment at the bank, and delivers its webhook.
    pub async fn report(&self, id: &str, status: Status) {
        self.set_status(id, status);
        assert_eq!(self.send_event(id, status).await, 200);
    }

    pub async fn pass_minutes(&self, minutes: i32) {
        let age = "UPDATE payments SET changed_at = changed_at - $1 * interval '1 minute',
            check_at = check_at - $1 * interval '1 minute'";
        let age = sqlx::query(age).bind(minutes);
        age.execute(&self.db).await.unwrap();
    }

    pub async fn run_job_after_days(&self, days: i32) {
        self.pass_minutes(days * 24 * 60).await;
        self.run_job().await;
    }

    pub async fn run_job(&self) {
        let job = async |run| job::advance_due(self.db.clone(), self.bank.clone(), run).await;
        self.locks.scope(run_once(job)).await;
    }

    /// Returns a payment's state, and the balance of account 1.
    pub async fn read(&self, id: &str) -> (payments::State, i64) {
        let state = payments::load(&self.db, id).await.unwrap().state;
        let balance = query_scalar("SELECT balance FROM accounts WHERE id = 1");
        (state, balance.fetch_one(&self.db).await.unwrap())
    }

    pub async fn list_flagged(&self) -> Vec<String> {
        let ids = query_scalar("SELECT id FROM needs_a_person");
        ids.fetch_all(&self.db).await.unwrap()
    }

    /// Runs `sql` in a transaction that stays open, so that updates of its rows wait.
    pub async fn hold_rows(&self, sql: &'static str) -> sqlx::PgTransaction<'static> {
        let mut tx = self.db.begin().await.unwrap();
        sqlx::query(sql).execute(&mut *tx).await.unwrap();
        tx
    }

    pub async fn wait_for_blocked_updates(&self, count: i64) {
        let select = "SELECT count(*) = $1 FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event IN ('transactionid', 'tuple')";
        timing::until_async("the updates wait", async || {
            query_scalar(select)
                .bind(count)
                .fetch_one(&self.db)
                .await
                .unwrap()
        })
        .await;
    }
}
