//! Counts instructions with callgrind. Each count is the difference of two runs, so that what happens once doesn't matter.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use futures_util::future::join_all;
use tests::server::Raw;

use crate::{CONTENDED, Caller, runtime};

const FEW: u32 = 640;
const MANY: u32 = 2_560;

/// Runs in the measured process. The arguments give the side, and the numbers of calls and tasks.
pub(crate) fn make_calls(arguments: &[String]) {
    let [side, calls, tasks, address] = arguments else {
        panic!("what `calls` passes: {arguments:?}");
    };
    let (calls, tasks): (usize, usize) = (
        calls.parse().expect("a number"),
        tasks.parse().expect("a number"),
    );
    let contended = side == CONTENDED;
    runtime().block_on(async {
        let caller = Caller::new(side, address).await;
        let each = (0..tasks).map(|task| {
            let caller = caller.clone();
            tokio::spawn(async move {
                for _ in 0..calls / tasks {
                    caller.call(if contended { 0 } else { task }).await;
                }
            })
        });
        for task in join_all(each).await {
            task.expect("no call panics");
        }
    });
}

/// The client's instructions for one call. `None` without valgrind.
pub(crate) fn of_client(side: &str, tasks: usize, address: &str) -> Option<f64> {
    let count = |calls| {
        let program = std::env::current_exe().ok()?;
        let mut counted = callgrind();
        counted
            .arg(program)
            .args(calls_of(side, calls, tasks, address));
        collected(&counted.output().ok()?.stderr)
    };
    each(count(FEW)?, count(MANY)?)
}

/// The server's instructions for one call.
pub(crate) fn of_server(side: &str, tasks: usize) -> Option<f64> {
    let count = |calls| {
        let free = TcpListener::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
        let address = free.expect("a free port").to_string();
        let port = address.rsplit(':').next()?;
        let mut server = callgrind();
        server.args([
            "redis-server",
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--port",
            port,
        ]);
        let server = server.stdout(Stdio::null()).spawn().ok()?;
        let raw = loop {
            if let Some(raw) = Raw::try_connect(&address) {
                break raw;
            }
        };
        let program = std::env::current_exe().ok()?;
        let calls = Command::new(program)
            .args(calls_of(side, calls, tasks, &address))
            .status();
        assert!(
            calls.is_ok_and(|status| status.success()),
            "the calls succeed"
        );
        // the server closes the connection without a reply
        drop(raw.attempt::<()>(&["SHUTDOWN", "NOSAVE"]));
        collected(&server.wait_with_output().ok()?.stderr)
    };
    each(count(FEW)?, count(MANY)?)
}

fn calls_of(side: &str, calls: u32, tasks: usize, address: &str) -> [String; 5] {
    [
        "calls".to_owned(),
        side.to_owned(),
        calls.to_string(),
        tasks.to_string(),
        address.to_owned(),
    ]
}

fn callgrind() -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    command.stdin(Stdio::null()).stderr(Stdio::piped());
    command
}

/// What callgrind prints at the end.
fn collected(printed: &[u8]) -> Option<u32> {
    let printed = String::from_utf8_lossy(printed);
    let line = printed.lines().find(|line| line.contains("Collected"))?;
    line.rsplit(' ').next()?.parse().ok()
}

fn each(few: u32, many: u32) -> Option<f64> {
    Some(f64::from(many.checked_sub(few)?) / f64::from(MANY - FEW))
}
