//! A bank over HTTP that misbehaves on request.
//!
//! | Request | Response |
//! |---|---|
//! | `POST /charges` with `{"boleto": 42, "cents": 990}` | 200 with a receipt, or 402 |
//! | `GET /charges/42` | A list of the boleto's receipts |
//! | `POST /next/never-answer` | Plans a [`Behavior`] for the next charge |
//!
//! It charges a boleto as often as it is asked to, unless the requests have an `Idempotency-Key`.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// What the bank does with one charge.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Behavior {
    /// It charges, and returns the receipt.
    Pay,
    /// It answers 402 without charging.
    Decline,
    /// It answers 500 without charging.
    Fail,
    /// It answers 504, and charges after its delay.
    ChargeLate,
    /// It charges, and never answers.
    NeverAnswer,
}

/// One charge that the bank has made.
#[derive(Clone, Debug, Serialize)]
pub struct Charged {
    /// The number of the receipt.
    pub number: usize,
    /// The boleto's id.
    pub boleto: u64,
    /// The amount.
    pub cents: u64,
    #[serde(skip)]
    key: Option<HeaderValue>,
}

#[derive(Deserialize)]
struct Order {
    boleto: u64,
    cents: u64,
}

#[derive(Debug, Default)]
struct Books {
    plan: VecDeque<Behavior>,
    charges: Vec<Charged>,
}

/// A bank that serves in a task of the current runtime.
#[derive(Clone, Debug)]
pub struct FakeBank {
    address: SocketAddr,
    delay: Duration,
    books: Arc<Mutex<Books>>,
}

impl FakeBank {
    /// Starts a bank. A late charge takes `delay`, and a receipt a tenth of that.
    ///
    /// # Errors
    /// When it can't listen on `address`.
    pub async fn start(address: &str, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let bank = Self {
            address: listener.local_addr()?,
            delay,
            books: Arc::default(),
        };
        let find = async |State(bank): State<Self>, Path(boleto)| Json(bank.charges_of(boleto));
        let plan = async |State(bank): State<Self>, Path(behavior)| bank.plan(behavior);
        let app = Router::new()
            .route("/charges", post(answer))
            .route("/charges/{boleto}", get(find))
            .route("/next/{behavior}", post(plan))
            .with_state(bank.clone());
        tokio::spawn(axum::serve(listener, app).into_future());
        Ok(bank)
    }

    /// The URL for the service's `BANK_URL`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Plans what happens to the next charge that has no plan yet. By default, the bank pays.
    pub fn plan(&self, behavior: Behavior) {
        self.books().plan.push_back(behavior);
    }

    /// All charges for one boleto.
    #[must_use]
    pub fn charges_of(&self, boleto: u64) -> Vec<Charged> {
        let books = self.books();
        let charges = books.charges.iter().filter(|it| it.boleto == boleto);
        charges.cloned().collect()
    }

    fn charge(&self, order: &Order, key: Option<HeaderValue>) -> Charged {
        let charges = &mut self.books().charges;
        if let Some(first) = charges.iter().find(|it| key.is_some() && it.key == key) {
            return first.clone();
        }
        let charged = Charged {
            number: charges.len() + 1,
            boleto: order.boleto,
            cents: order.cents,
            key,
        };
        charges.push(charged.clone());
        charged
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn answer(
    State(bank): State<FakeBank>,
    headers: HeaderMap,
    Json(order): Json<Order>,
) -> Result<Json<Charged>, StatusCode> {
    let key = headers.get("idempotency-key").cloned();
    let behavior = bank.books().plan.pop_front().unwrap_or(Behavior::Pay);
    match behavior {
        Behavior::Pay => {
            let charged = bank.charge(&order, key);
            tokio::time::sleep(bank.delay / 10).await;
            Ok(Json(charged))
        }
        Behavior::Decline => Err(StatusCode::PAYMENT_REQUIRED),
        Behavior::Fail => Err(StatusCode::INTERNAL_SERVER_ERROR),
        Behavior::ChargeLate => {
            tokio::spawn(async move {
                tokio::time::sleep(bank.delay).await;
                bank.charge(&order, key);
            });
            Err(StatusCode::GATEWAY_TIMEOUT)
        }
        Behavior::NeverAnswer => {
            bank.charge(&order, key);
            std::future::pending().await
        }
    }
}
