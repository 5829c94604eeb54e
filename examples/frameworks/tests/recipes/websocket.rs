//! The program that holds a lock for a WebSocket's life.

use futures_util::{SinkExt, StreamExt};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use crate::service::{Service, soon, until};

type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// The error is the status of a refused handshake.
async fn connect(service: &Service, user: u64) -> Result<Socket, u16> {
    let url = format!("ws://127.0.0.1:{}/sessions/{user}", service.port);
    match soon(connect_async(url)).await {
        Ok((mut socket, _)) => {
            assert_echoes(&mut socket).await;
            Ok(socket)
        }
        Err(Error::Http(response)) => Err(response.status().as_u16()),
        Err(error) => panic!("{error}"),
    }
}

async fn start_session() -> (Service, Socket) {
    let service = Service::start(env!("CARGO_BIN_EXE_websocket")).await;
    let socket = connect(&service, 1).await.unwrap();
    (service, socket)
}

async fn assert_echoes(socket: &mut Socket) {
    socket.send(Message::text("hello")).await.unwrap();
    soon(async { while socket.next().await.unwrap().unwrap() != Message::text("hello") {} }).await;
}

/// Answers pings meanwhile, so silence can't be the reason.
async fn assert_closes(mut socket: Socket) {
    soon(async { while let Some(Ok(_)) = socket.next().await {} }).await;
}

async fn is_free(service: &Service, user: u64) -> bool {
    let snapshot = service
        .locks
        .snapshot(lockruntime::key!("session:<user>"))
        .await;
    snapshot.unwrap().held.is_none()
}

#[tokio::test]
async fn a_second_connection_is_refused_before_the_upgrade_until_the_first_closes() {
    let (service, mut first) = start_session().await;
    assert_eq!(connect(&service, 1).await.err(), Some(503));
    assert!(connect(&service, 2).await.is_ok());
    assert_echoes(&mut first).await;
    first.close(None).await.unwrap();
    until("the key is free", async || is_free(&service, 1).await).await;
    assert!(connect(&service, 1).await.is_ok());
}

#[tokio::test]
async fn a_message_takes_its_own_lock_and_a_refusal_closes_the_socket() {
    let (service, mut socket) = start_session().await;
    let _guard = service.locks.lock("account:1").acquire().await.unwrap();
    socket.send(Message::text("hello")).await.unwrap();
    let reply = soon(socket.next()).await;
    assert!(!matches!(reply, Some(Ok(_))), "{reply:?}");
    assert_eq!(service.count("a message failed"), 1);
}

#[tokio::test]
async fn an_outage_refuses_connections_and_its_lost_lock_closes_the_socket() {
    let (mut service, socket) = start_session().await;
    service.redis.kill().await.unwrap();
    assert_eq!(connect(&service, 2).await.err(), Some(503));
    assert_closes(socket).await;
}

#[tokio::test]
async fn a_shutdown_closes_the_socket_and_releases_its_key() {
    let (mut service, socket) = start_session().await;
    service.terminate().await;
    assert_closes(socket).await;
    assert_eq!(service.exit_code().await, Some(0));
    assert!(is_free(&service, 1).await);
    assert_eq!(service.count("WARN"), 0);
}

#[tokio::test]
async fn only_a_client_that_answers_pings_and_reads_keeps_its_key() {
    let (service, mut idle) = start_session().await;
    let silent = connect(&service, 2).await.unwrap();
    let mut flooding = connect(&service, 3).await.unwrap();
    let message = Message::text("x".repeat(1 << 16));
    let never_read = async { while flooding.send(message.clone()).await.is_ok() {} };
    let answer_pings = async {
        for _ in 0..2 {
            assert!(idle.next().await.unwrap().unwrap().is_ping());
        }
        assert_echoes(&mut idle).await;
    };
    tokio::join!(soon(never_read), soon(answer_pings));
    for user in [2, 3] {
        until("the key is free", async || is_free(&service, user).await).await;
    }
    assert_closes(silent).await;
}

#[tokio::test]
async fn a_killed_instance_keeps_its_key_until_the_lease_expires() {
    let (mut service, socket) = start_session().await;
    service.process.kill().await.unwrap();
    assert_closes(socket).await;
    assert!(!is_free(&service, 1).await);
    until("the lease expires", async || is_free(&service, 1).await).await;
}

#[tokio::test]
async fn a_locked_call_waits_for_its_own_guard() {
    let locks = lockruntime::LockManager::memory();
    let _guard = locks.lock("session:1").endless().acquire().await.unwrap();
    let request = locks
        .lock("session:1")
        .wait(std::time::Duration::from_millis(100));
    assert!(request.run(async || {}).await.unwrap_err().is_busy());
}
