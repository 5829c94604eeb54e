//! The conformance suite through real twemproxy and HAProxy. `tests/redis/proxies/run` installs them and runs this.

#![expect(
    clippy::unwrap_used,
    reason = "a test that panics has failed, as it should"
)]

#[expect(dead_code, reason = "no user's rights are tested here")]
#[path = "../../conformance/storages/servers.rs"]
mod servers;

use std::marker::PhantomData;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Arc;

use lockconformance::{Connection, Storage};
use lockruntime::backend::Backend;
use tests::fault::Proxy;
use tests::server::{Folder, Port, lock_url};
use tests::{Child, RedisServer, timing};

/// A real proxy.
trait Program: Send + Sync + 'static {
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
    fn backend_at(address: &str) -> Arc<dyn Backend> {
        servers::backend(&format!("{}{}", lock_url("", address), P::PARAMETERS))
    }

    fn start() -> Self {
        let (server, folder) = (RedisServer::start(), Folder::new("proxy"));
        let ports = [Port::claim(), Port::claim()];
        let address = format!("127.0.0.1:{}", ports[0].number());
        let file = folder.path().join("configuration");
        std::fs::write(&file, P::configuration(&address, &server.address())).unwrap();
        let mut command = P::command(file.to_str().unwrap(), ports[1].number());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let proxy = Child::start(command).expect("tests/redis/proxies/run installs the proxy");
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
}

impl<P: Program> Storage for Behind<P> {
    fn backend(&self) -> Arc<dyn Backend> {
        Self::backend_at(&self.address)
    }

    fn fragile(&self) -> (Arc<dyn Backend>, Box<dyn Connection>) {
        let network = Proxy::before(&self.address);
        let backend = Self::backend_at(&network.address());
        (backend, Box::new(servers::Proxies(Arc::new(vec![network]))))
    }

    fn leftovers(&self, environment: &str) -> Vec<String> {
        servers::leftovers(&self.server.raw(), environment)
    }
}

mod twemproxy {
    lockconformance::suite! {
        storage: super::Behind::<super::Twemproxy>::start(),
        capabilities: [fifo, handoff_messages, shares, once, marks],
    }
}

mod haproxy {
    lockconformance::suite! {
        storage: super::Behind::<super::Haproxy>::start(),
        capabilities: [fifo, handoff_messages, shares, once, marks],
    }

    lockconformance::list_interrupted_suite! { storage: super::Behind::<super::Haproxy>::start() }
}
