//! A service that pays boletos with `once`, for `paid_once.rs`. Its argument is the framework. `BANK` is the address of the test's bank.

use std::error::Error;
use std::io::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use lockruntime::web::RunToEnd;
use lockruntime::{HeldLock, LockError, LockManager, distributed_lock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};

struct Payments {
    bank: String,
}

impl Payments {
    #[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "run", guard = lock)]
    async fn pay(&self, id: u64) -> Result<String, LockError> {
        self.charge(id, &lock).await
    }

    #[distributed_lock(key = "boleto:<id>", once = "24h", on_interrupted = "refuse", guard = lock, allow(effect_in_helper, expiring_mark))]
    async fn pay_at_most_once(&self, id: u64) -> Result<String, LockError> {
        self.charge(id, &lock).await
    }

    async fn charge(&self, id: u64, lock: &HeldLock) -> Result<String, LockError> {
        let mut bank = TcpStream::connect(&self.bank)
            .await
            .expect("the bank listens");
        let order = format!("{id} {} {}\n", lock.was_interrupted(), std::process::id());
        bank.write_all(order.as_bytes())
            .await
            .expect("the bank reads");
        let mut receipt = String::new();
        bank.read_to_string(&mut receipt)
            .await
            .expect("the bank answers");
        self.book(id).await?;
        Ok(receipt)
    }

    #[distributed_lock(key = "ledger:<id>")]
    async fn book(&self, id: u64) -> Result<(), LockError> {
        Ok(())
    }
}

async fn handle((kind, id): (String, u64)) -> Result<String, LockError> {
    let bank = std::env::var("BANK").expect("the test names its bank");
    let payments = Payments { bank };
    match &*kind {
        "refuse" => payments.pay_at_most_once(id).await,
        _ => payments.pay(id).await,
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn Error>> {
    let lease = Duration::from_millis(std::env::var("LEASE_MS")?.parse()?);
    let locks = LockManager::builder()
        .url(&std::env::var("LOCK_URL")?)
        .lease(lease)
        .build()?;
    let (layer, mut terminate) = (
        RunToEnd::new(locks.clone()),
        signal(SignalKind::terminate())?,
    );
    let stop = async move {
        terminate.recv().await;
        locks.shutdown(Duration::from_secs(60)).await;
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    writeln!(std::io::stdout(), "{}", listener.local_addr()?)?;
    if std::env::args().nth(1).as_deref() == Some("axum") {
        let pay = axum::routing::post(|axum::extract::Path(path)| handle(path));
        let app = axum::Router::new().route("/{kind}/{id}", pay).layer(layer);
        let listener = tokio::net::TcpListener::from_std(listener)?;
        return Ok(axum::serve(listener, app)
            .with_graceful_shutdown(stop)
            .await?);
    }
    let server = actix_web::HttpServer::new(move || {
        let pay = actix_web::web::post()
            .to(|path: actix_web::web::Path<(String, u64)>| handle(path.into_inner()));
        actix_web::App::new()
            .route("/{kind}/{id}", pay)
            .wrap(layer.clone())
    });
    let server = server
        .h1_allow_half_closed(false)
        .workers(1)
        .shutdown_signal(stop);
    Ok(server.listen(listener)?.run().await?)
}
