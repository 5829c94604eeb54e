//! Counts the instructions of a call with callgrind. The result doesn't depend on the load of the machine.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::sides::{cycles, off, on, runtime, subscriber};
use crate::switch::Switch;

const FEW: u32 = 300;
const MANY: u32 = 1_300;

/// Makes the calls of one side, in the process that callgrind measures.
pub(crate) fn run(side: &str, count: u32, url: &str) {
    let locks = if side == "on" {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        Switch::install(recorder).set(true);
        tracing::dispatcher::set_global_default(subscriber()).expect("it is the first");
        on(url, &Arc::new(AtomicU64::new(0)))
    } else {
        off(url)
    };
    runtime().block_on(cycles(&locks, count));
}

pub(crate) fn compare(url: &str) -> String {
    let of =
        |side| u32::try_from(count(side, MANY, url)?.checked_sub(count(side, FEW, url)?)?).ok();
    let (Some(off), Some(on)) = (of("off"), of("on")) else {
        return "instructions: not counted, valgrind is not at hand".to_owned();
    };
    let calls = f64::from(MANY - FEW);
    let (off, on) = (f64::from(off), f64::from(on));
    format!(
        "instructions: off {:.0} a cycle; on {:.0}, {:+.1} %",
        off / calls,
        on / calls,
        (on / off - 1.0) * 100.0
    )
}

/// All instructions of a process that makes `count` calls.
fn count(side: &str, count: u32, url: &str) -> Option<u64> {
    let program = std::env::current_exe().ok()?;
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program)
        .args(["cycles", side, &count.to_string(), url])
        .stdin(Stdio::null())
        .output()
        .ok()?;
    assert!(output.status.success(), "the calls were made: {output:?}");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let line = text.lines().find(|line| line.contains("Collected"))?;
    line.rsplit(' ').next()?.parse().ok()
}
