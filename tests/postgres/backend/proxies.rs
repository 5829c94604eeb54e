//! A login that fails at a proxy names it, and never advises plain text for a remote server.

use futures_util::future::join_all;
use lockruntime::BackendErrorKind::{Tls, Unreachable};
use lockruntime::backend::postgres::migrate;
use tests::fault::Proxy;
use tests::server::Port;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
const FOR_LOCAL_PROXY: &str = "a local proxy that encrypts by itself, use sslmode=disable";

/// Returns the port of a server that sends `reply` to the first message, and disconnects.
async fn reply_with(reply: &'static [u8]) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            drop(client.read(&mut [0; 1_024]).await);
            drop(client.write_all(reply).await);
        }
    });
    port
}

#[tokio::test]
async fn a_login_that_fails_at_a_proxy_names_it() {
    let no_server = Port::claim();
    let resetting = Proxy::before(&format!("127.0.0.1:{}", no_server.number()));
    let http = reply_with(HTTP).await;
    let closing = reply_with(b"").await;
    let closing_in_handshake = reply_with(b"S").await;
    for port in [http, closing, closing_in_handshake, resetting.port()] {
        for mode in ["disable", "prefer", "require"] {
            let url = format!("postgres://app@127.0.0.1:{port}/db?sslmode={mode}");
            let error = migrate(&(url + "&connect_timeout=60")).await.unwrap_err();
            let text = format!("{error:#}");
            assert_eq!(error.kind(), Unreachable, "{mode}: {text}");
            assert!(text.contains("proxy"), "{mode}: {text}");
            for misleading in ["processes", "bytes remaining"] {
                assert!(!text.contains(misleading), "{mode}: {text}");
            }
            if port == http || mode == "disable" {
                assert!(!text.contains("sslmode"), "{mode}: {text}");
            }
        }
    }
    let url = format!("postgres://app@127.0.0.1:{}/db", no_server.number());
    let refused = format!("{:#}", migrate(&url).await.unwrap_err());
    assert!(!refused.contains("proxy"), "{refused}");
}

#[tokio::test]
async fn a_failed_request_for_tls_advises_sslmode_disable_for_a_local_proxy() {
    let silent = Proxy::before("127.0.0.1:0");
    silent.black_hole();
    let cases = [
        (silent.port(), 1, Unreachable),
        (reply_with(b"").await, 60, Unreachable),
        (reply_with(b"E").await, 60, Unreachable),
        (reply_with(b"N").await, 60, Tls),
    ];
    let check = async |(port, seconds, kind)| {
        let options = format!("sslmode=require&connect_timeout={seconds}");
        let url = format!("postgres://app@127.0.0.1:{port}/db?{options}");
        let error = migrate(&url).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(format!("{error:#}").contains(FOR_LOCAL_PROXY), "{error}");
    };
    join_all(cases.map(check)).await;
}
