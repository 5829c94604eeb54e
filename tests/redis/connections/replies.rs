//! Servers whose replies can't be used.

use std::io::{Read, Write};
use std::net::TcpListener;

use lockruntime::{BackendError, BackendErrorKind};
use tests::server::{lock_url, manager_builder};
use tests::timing;

/// The error of a manager whose server answers everything with `reply`, and keeps its connections open.
async fn error_at(reply: String, protocol: u32) -> BackendError {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = lock_url("", &listener.local_addr().unwrap().to_string());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let reply = reply.clone();
            std::thread::spawn(move || {
                let mut input = vec![0; 65_536];
                while let Ok(length @ 1..) = stream.read(&mut input) {
                    // each request begins with the length of an array, and then that of a string
                    let requests = input[..length].split(|byte| *byte == b'\n');
                    let count = requests.filter(|line| line.starts_with(b"*")).count();
                    drop(stream.write_all(reply.repeat(count).as_bytes()));
                }
            });
        }
    });
    let locks = manager_builder(&format!("{url}&protocol={protocol}&subscribe=no"))
        .build()
        .unwrap();
    timing::soon("it gives up", locks.health())
        .await
        .unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_beyond_a_limit_is_refused_before_it_has_arrived() {
    for (reply, words) in [
        ("$4000000000\r\n".to_owned(), "larger than 64 MiB"),
        ("*3000000\r\n".to_owned(), "2,000,000 values"),
        ("*1\r\n".repeat(10_000), "32 levels"),
        (
            "HTTP/1.1 400 Bad Request\r\n".to_owned(),
            "isn't valid Redis protocol",
        ),
    ] {
        for protocol in [2, 3] {
            let error = error_at(reply.clone(), protocol).await;
            assert_eq!(error.kind(), BackendErrorKind::Protocol, "{error}");
            assert!(format!("{error:#}").contains(words), "{error}");
        }
    }
}

/// The reply of Valkey 9.1 to a user whose rule `db=` lacks the connection's database.
#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_the_user_may_not_use_is_named() {
    let error = error_at(
        "-NOPERM No permissions to access database\r\n".to_owned(),
        2,
    )
    .await;
    assert_eq!(error.kind(), BackendErrorKind::Permission, "{error}");
    assert!(format!("{error:#}").contains("db= rule"), "{error}");
}
