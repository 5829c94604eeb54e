//! The conformance suite through real twemproxy and HAProxy. `tests/proxies/run` installs them and runs this.

#![expect(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

#[expect(
    dead_code,
    reason = "the cases with other processes need no proxy to show what they do"
)]
#[path = "../conformance/suite/mod.rs"]
mod suite;

use std::marker::PhantomData;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use lockruntime::LockManager;
use tests::fault::Proxy;
use tests::server::{Folder, Port, lock_url, manager_builder};
use tests::{Child, RedisServer, tidy, timing};

use suite::{Connection, Storage};

/// A real proxy.
trait Program {
    /// What the guide adds to the URL.
    const PARAMETERS: &str;

    /// The text of its configuration.
    fn configuration(listen: &str, server: &str) -> String;

    /// The command that runs it with this file. `spare` is a free port.
    fn command(file: &str, spare: u16) -> Command;
}

struct Twemproxy;

impl Program for Twemproxy {
    const PARAMETERS: &str = "&protocol=2&subscribe=no";

    fn configuration(listen: &str, server: &str) -> String {
        format!("locks:\n  listen: {listen}\n  redis: true\n  servers:\n   - {server}:1\n")
    }

    fn command(file: &str, spare: u16) -> Command {
        let mut command = Command::new("nutcracker");
        command.args(["-c", file, "-a", "127.0.0.1", "-s", &spare.to_string()]);
        command
    }
}

struct Haproxy;

impl Program for Haproxy {
    const PARAMETERS: &str = "";

    fn configuration(listen: &str, server: &str) -> String {
        format!(
            "global\n maxconn 200\nlisten locks\n mode tcp\n bind {listen}\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n \
             server one {server}\n"
        )
    }

    fn command(file: &str, _: u16) -> Command {
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f", file]);
        command
    }
}

/// One Redis behind a proxy.
struct Behind<P> {
    _proxy: Child,
    server: RedisServer,
    address: String,
    _claimed: (Folder, [Port; 2]),
    program: PhantomData<P>,
}

impl<P: Program> Behind<P> {
    fn manager_at(address: &str) -> LockManager {
        let url = format!("{}{}", lock_url("", address), P::PARAMETERS);
        manager_builder(&url).build().unwrap()
    }
}

impl<P: Program> Storage for Behind<P> {
    fn start() -> Self {
        let (server, folder) = (RedisServer::start(), Folder::new("proxy"));
        let ports = [Port::claim(), Port::claim()];
        let address = format!("127.0.0.1:{}", ports[0].number());
        let file = folder.path().join("configuration");
        std::fs::write(&file, P::configuration(&address, &server.address())).unwrap();
        let mut command = P::command(file.to_str().unwrap(), ports[1].number());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let proxy = Child::start(command).expect("tests/proxies/run installs the proxy");
        timing::block_until("the proxy listens", timing::timeout(), || {
            TcpStream::connect(&address).is_ok()
        });
        Self {
            _proxy: proxy,
            server,
            address,
            _claimed: (folder, ports),
            program: PhantomData,
        }
    }

    fn manager(&self) -> LockManager {
        Self::manager_at(&self.address)
    }

    fn fragile(&self) -> (LockManager, Box<dyn Connection>) {
        let network = Proxy::before(&self.address);
        let locks = Self::manager_at(&network.address());
        (locks, Box::new(std::sync::Arc::new(vec![network])))
    }

    async fn end(&self, id: &str, warnings: usize) {
        let key = format!("boleto:{id}");
        tidy::end(&self.server, &key, timing::lease(), warnings).await;
    }
}

mod twemproxy {
    crate::suite::conformance!(super::Behind<super::Twemproxy>);
}

mod haproxy {
    crate::suite::conformance!(super::Behind<super::Haproxy>);
}
