//! The example `idempotency_transaction`, as a process of its own.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use examples::Call;
use futures_util::future::join_all;
use tests::server::Port;
use tests::{Child, timing};

use super::database;

#[tokio::test]
async fn the_example_makes_one_order_for_each_user_and_key() {
    let ((url, mut sql), port) = (database("orders"), Port::claim());
    sql.run("GRANT CREATE ON SCHEMA public TO PUBLIC");
    let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
    let mut command = Command::new(env!("CARGO_BIN_EXE_idempotency_transaction"));
    // sqlx takes none of the lock URL's parameters
    command
        .arg(address.to_string())
        .env("DATABASE_URL", url.split('?').next().unwrap());
    let mut service = Child::start(command).unwrap();
    timing::until("it listens", timing::timeout(), || {
        TcpStream::connect(address).is_ok()
    })
    .await;
    let order = async |user: &str, key: &str, cents: u32| {
        let headers = [
            &*format!("authorization: Bearer {user}"),
            &format!("idempotency-key: {key}"),
        ];
        let json = format!(r#"{{"cents": {cents}}}"#);
        let call = Call::post_with(address, "/orders", &headers, &json)
            .await
            .unwrap();
        let response = timing::soon("the response", call.response()).await.unwrap();
        (response.status, response.content)
    };
    for response in join_all([(); 5].map(|()| order("7", "8e03", 990))).await {
        assert_eq!(response, (201, "order 1\n".to_owned()));
    }
    assert_eq!(order("8", "8e03", 990).await.1, "order 2\n");
    assert_eq!(order("7", "8e03", 5).await.0, 422);
    assert_eq!(order("7", "\"8e03\"", 990).await.1, "order 1\n");
    for _ in 0..2 {
        assert_eq!(order("7", "cobrança-17", 990).await.1, "order 3\n");
    }
    assert_eq!(order("7", "", 990).await.0, 400);
    assert_eq!(order("nobody", "8e03", 990).await.0, 401);
    assert_eq!(
        sql.run("SELECT buyer FROM orders ORDER BY id"),
        ["7", "8", "7"]
    );
    service.terminate();
    assert!(service.wait().success());
}
