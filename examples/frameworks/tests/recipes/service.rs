//! A recipe's process, its Redis, and a client for it.

use std::process::Stdio;
use std::time::Duration;

use lockruntime::LockManager;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tonic::codegen::{Service as _, http};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::processes::{Folder, terminate};

/// The timeout only keeps a test from hanging.
pub async fn soon<F: Future>(future: F) -> F::Output {
    let limited = tokio::time::timeout(Duration::from_secs(60), future);
    limited.await.expect("it doesn't hang")
}

pub async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    println!("waiting until: {what}");
    soon(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

pub struct Service {
    /// A manager on the service's Redis, like that of a second instance.
    pub locks: LockManager,
    pub redis: Child,
    pub process: Child,
    folder: Folder,
    pub port: u16,
    is_graphql: bool,
    is_grpc: bool,
    is_poem: bool,
}

impl Service {
    pub async fn start(program: &str) -> Self {
        let folder = Folder::create();
        let redis = folder.start_redis("redis").await;
        let url = folder.redis_url("redis") + "?app=recipes&env=test";
        let process = Command::new(program)
            .env("LOCK_URL", &url)
            .env("ADDRESS", "127.0.0.1:0")
            .env("ROCKET_ADDRESS", "127.0.0.1")
            .env("ROCKET_PORT", "0")
            .env("WRITES_WAIT_FOR_STDIN", "1")
            .stdin(Stdio::piped())
            .stdout(folder.open_log())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let mut service = Self {
            locks: LockManager::from_url(&url).unwrap(),
            redis,
            process,
            folder,
            port: 0,
            is_graphql: program.ends_with("graphql"),
            is_grpc: program.ends_with("tonic"),
            is_poem: program.ends_with("poem"),
        };
        until("it listens", async || service.find_port().is_some()).await;
        service.port = service.find_port().unwrap();
        service
    }

    fn find_port(&self) -> Option<u16> {
        let log = self.log();
        let (_, rest) = log.split_once("127.0.0.1:")?;
        rest.split_once('\n')?.0.parse().ok()
    }

    pub fn log(&self) -> String {
        self.folder.log()
    }

    pub fn count(&self, words: &str) -> usize {
        self.log().matches(words).count()
    }

    pub async fn wait_for(&self, words: &str) {
        until(words, async || self.count(words) > 0).await;
    }

    pub fn finish_writes(&mut self) {
        self.process.stdin = None;
    }

    pub async fn terminate(&self) {
        terminate(&self.process).await;
    }

    pub async fn exit_code(&mut self) -> Option<i32> {
        soon(self.process.wait()).await.unwrap().code()
    }

    pub fn send(&self, request: &str) -> impl Future<Output = TcpStream> + use<> {
        self.send_json(request, "")
    }

    fn send_sign_up(&self, name: &str) -> impl Future<Output = TcpStream> + use<> {
        if self.is_graphql {
            let query = format!("mutation {{ signUp(name: {name:?}) }}");
            self.send_json("POST /graphql", &format!(r#"{{"query":{query:?}}}"#))
        } else {
            self.send_json(&format!("POST /users/{name}"), "")
        }
    }

    pub fn send_json(&self, request: &str, body: &str) -> impl Future<Output = TcpStream> + use<> {
        let request = format!(
            "{request} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let connect = TcpStream::connect(("127.0.0.1", self.port));
        async move {
            let mut stream = connect.await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            stream
        }
    }

    /// Starts a request, whose task returns the status and the whole response.
    pub fn sign_up(&self, name: &'static str) -> JoinHandle<(u16, String)> {
        if self.is_grpc {
            return tokio::spawn(call_grpc(self.open_channel(), name));
        }
        let request = self.send_sign_up(name);
        let is_graphql = self.is_graphql;
        tokio::spawn(soon(async move {
            let mut response = String::new();
            request.await.read_to_string(&mut response).await.unwrap();
            if is_graphql {
                return (read_graphql_status(&response), response);
            }
            let status = response.split(' ').nth(1).expect("it responds");
            (status.parse().unwrap(), response)
        }))
    }

    /// Returns when the server has noticed that the client has gone.
    pub async fn give_up_during_write(&self, name: &'static str) {
        if self.is_grpc {
            let channel = self.open_channel();
            tokio::select! {
                response = call_grpc(channel.clone(), name) => panic!("{response:?}"),
                () = self.wait_for("inserting") => {}
            }
            // This request follows the first one's reset on the same connection.
            assert_eq!(call_grpc(channel, "").await.0, 422);
        } else if self.is_poem {
            // poem only drops a handler over HTTP/2.
            let channel = self.open_channel();
            tokio::select! {
                status = post_over_http2(channel.clone(), name) => panic!("{status}"),
                () = self.wait_for("inserting") => {}
            }
            assert_eq!(post_over_http2(channel, "no/route").await, 404);
        } else {
            let mut stream = self.send_sign_up(name).await;
            self.wait_for("inserting").await;
            stream.shutdown().await.unwrap();
            assert_eq!(soon(stream.read(&mut [0])).await.unwrap(), 0);
        }
    }

    fn open_channel(&self) -> Channel {
        let url = format!("http://127.0.0.1:{}", self.port);
        Endpoint::new(url).unwrap().connect_lazy()
    }
}

/// Returns HTTP's statuses for a GraphQL response, whose own status is always 200.
fn read_graphql_status(response: &str) -> u16 {
    if response.contains("lock-wait-timed-out") || response.contains("lock-unavailable") {
        503
    } else if response.ends_with(r#"{"data":{"signUp":true}}"#) {
        200
    } else {
        500
    }
}

/// Returns HTTP's statuses, so that all frameworks can share their tests.
async fn call_grpc(channel: Channel, name: &str) -> (u16, String) {
    let request = HealthCheckRequest {
        service: name.into(),
    };
    let response = soon(HealthClient::new(channel).check(request)).await;
    let status = match response.as_ref().map_err(tonic::Status::code) {
        Ok(_) => 200,
        Err(tonic::Code::InvalidArgument) => 422,
        Err(tonic::Code::Unavailable) => 503,
        Err(_) => 500,
    };
    (status, format!("{response:?}"))
}

async fn post_over_http2(mut channel: Channel, name: &str) -> http::StatusCode {
    let request = http::Request::post(format!("/users/{name}")).body(tonic::body::Body::empty());
    let ready = std::future::poll_fn(|context| channel.poll_ready(context));
    ready.await.unwrap();
    soon(channel.call(request.unwrap())).await.unwrap().status()
}
