//! One process of a service in `services/`.

use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use examples::Call;
use tests::server::Port;
use tests::{Child, timing};

pub(super) struct Instance {
    pub(super) process: Child,
    pub(super) address: SocketAddr,
}

impl Instance {
    pub(super) async fn start(program: &str, database: &str, lock_url: Option<&str>) -> Self {
        Self::start_in(Path::new("."), program, database, lock_url).await
    }

    pub(super) async fn start_in(
        folder: &Path,
        program: &str,
        database: &str,
        lock_url: Option<&str>,
    ) -> Self {
        Self::start_with(folder, program, database, lock_url, Stdio::inherit()).await
    }

    pub(super) async fn start_with(
        folder: &Path,
        program: &str,
        database: &str,
        lock_url: Option<&str>,
        stderr: Stdio,
    ) -> Self {
        let port = Port::claim();
        let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let mut command = Command::new(env!("CARGO_BIN_EXE_page_services"));
        command.arg(program).current_dir(folder);
        command.env_remove("LOCK_URL").env_remove("RUST_LOG");
        command.envs(lock_url.map(|url| ("LOCK_URL", tests::server::named(url))));
        command.env("DATABASE_URL", database);
        command.env("ADDRESS", address.to_string());
        command.stdout(Stdio::piped()).stderr(stderr);
        let process = Child::start(command).unwrap();
        let listens = || TcpStream::connect(address).is_ok();
        timing::until("it listens", timing::timeout(), listens).await;
        Self { process, address }
    }

    pub(super) async fn post(&self, path: &str, headers: &[&str], json: &str) -> (u16, String) {
        let call = Call::post_with(self.address, path, headers, json).await;
        response(call.unwrap()).await
    }

    pub(super) fn log(mut self) -> String {
        let mut out = self.process.pipes().stdout.take().unwrap();
        self.process.kill();
        let mut log = String::new();
        out.read_to_string(&mut log).unwrap();
        log
    }
}

/// The status and the body.
pub(super) async fn response(call: Call) -> (u16, String) {
    let response = timing::soon("it responds", call.response()).await.unwrap();
    (response.status, response.content)
}
