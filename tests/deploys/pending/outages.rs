//! A bank that is down or loses requests: which payments are refunded, and who hears of the rest.

use std::net::SocketAddr;

use axum::Router;
use axum::http::StatusCode;
use tests::server::Port;
use tests::timing;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::bank::{Bank, Status};
use super::payments::State::{Failed, Paid, Sent};
use super::site::{Site, serve};
use super::{BOLETO, WITHDRAWAL, create_unsent};

fn reserve_closed_port() -> SocketAddr {
    ([127, 0, 0, 1], Port::claim().number()).into()
}

#[tokio::test]
async fn payments_that_never_reached_the_bank_are_refunded_and_can_be_paid_again() {
    let mut site = Site::start().await;
    let order = |number| format!(r#"{{"barcode": "{number:044}", "cents": 70}}"#);
    site.use_bank_at(reserve_closed_port()).await;
    for number in 0..10 {
        let id = site.pay(1, &format!("a{number}"), &order(number)).await;
        assert_eq!(site.read(&id.unwrap()).await, (Failed, 1000));
    }

    site.use_bank_at(site.bank_address).await;
    let mut paid = Vec::new();
    for number in 0..10 {
        let order = order(number);
        let retried = site.pay(1, &format!("a{number}"), &order).await.unwrap();
        assert_eq!(site.read(&retried).await.0, Failed);
        let id = site.pay(1, &format!("b{number}"), &order).await.unwrap();
        site.report(&id, Status::Paid).await;
        paid.push(id);
    }
    site.run_job_after_days(2).await;
    for id in &paid {
        assert_eq!(site.read(id).await, (Paid, 300));
    }
    assert_eq!(site.books().sent, paid);
    assert!(site.list_flagged().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_payment_fails_if_its_connection_is_never_answered() {
    // Linux ignores new connections while a listener's backlog is full.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let _backlog = TcpStream::connect(address).await.unwrap();

    let bank = Bank::new(format!("http://{address}"), timing::timeout()).unwrap();
    let order = serde_json::from_str(BOLETO).unwrap();
    let outcome = bank.send("a", 1, &order).await;
    assert!(matches!(outcome, Ok(Status::Failed)), "{outcome:?}");
}

#[tokio::test]
async fn a_bank_that_takes_a_request_and_goes_down_has_not_refused_it() {
    // A client that followed the redirect, or sent the request again, would fail to connect.
    let redirect = "HTTP/1.1 307 Temporary Redirect\r\nlocation: /\r\nconnection: close\r\n\r\n";
    for last_words in ["", redirect] {
        let mut site = Site::start().await;
        let address = reserve_closed_port();
        let listener = TcpListener::bind(address).await.unwrap();
        site.use_bank_at(address).await;
        let bank = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            drop(listener);
            stream.read_until(b'}', &mut Vec::new()).await.unwrap();
            stream.write_all(last_words.as_bytes()).await.unwrap();
        };
        let bank = timing::soon("the bank gets the request", bank);
        let (id, ()) = tokio::join!(site.pay(1, "a", BOLETO), bank);
        assert_eq!(site.read(&id.unwrap()).await, (Sent, 900));
        assert_eq!(site.pay(1, "b", BOLETO).await, Err(409));
    }
}

#[tokio::test]
async fn a_lookup_that_cannot_connect_refunds_nothing() {
    let mut site = Site::start().await;
    let id = site.pay(1, "a", BOLETO).await.unwrap();
    site.use_bank_at(reserve_closed_port()).await;
    site.run_job_after_days(1).await;
    assert_eq!(site.read(&id).await, (Sent, 900));
    assert_eq!(site.send_event(&id, Status::Failed).await, 503);
}

#[tokio::test]
async fn a_sent_row_that_the_bank_does_not_know_needs_a_person_after_ten_minutes() {
    for status in [StatusCode::PAYMENT_REQUIRED, StatusCode::BAD_GATEWAY] {
        let mut site = Site::start().await;
        let gateway = Router::new().fallback(async move |_body: String| status);
        site.use_bank_at(serve(gateway).await).await;
        let id = site.pay(1, "a", BOLETO).await.unwrap();
        site.use_bank_at(site.bank_address).await;
        site.pass_minutes(8).await;
        site.run_job().await;
        assert!(site.list_flagged().await.is_empty());

        site.pass_minutes(2).await;
        assert_eq!(site.list_flagged().await, [&*id]);
        assert_eq!(site.read(&id).await, (Sent, 900));
        site.report(&id, Status::Pending).await;
        assert!(site.list_flagged().await.is_empty());
    }
}

#[tokio::test]
async fn an_unsent_row_needs_a_person_after_ten_minutes_and_a_pending_one_after_a_day() {
    let site = Site::start().await;
    let pending = site.pay(1, "a", WITHDRAWAL).await.unwrap();
    let unsent = create_unsent(&site, "b").await;
    site.pass_minutes(10).await;
    assert_eq!(site.list_flagged().await, [unsent]);
    site.run_job_after_days(1).await;
    assert_eq!(site.list_flagged().await, [pending]);
}
