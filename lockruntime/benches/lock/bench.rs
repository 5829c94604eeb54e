//! What all sections share.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Runtime;

use crate::peers::Peers;
use crate::report::Report;

pub(crate) struct Bench {
    /// The callers' runtime. It is multi-threaded, as in most services.
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) peers: Option<Peers>,
    pub(crate) report: Report,
    /// Only checks that the benchmarks work. The numbers aren't reliable.
    pub(crate) quick: bool,
    /// Measures well enough for the gates, but not for `results.md`.
    pub(crate) short: bool,
}

impl Bench {
    /// The number of measurement windows: `full`, a quarter of that but at least three in a short run, or two in a quick run.
    pub(crate) fn windows(&self, full: usize) -> usize {
        match (self.quick, self.short) {
            (true, _) => 2,
            (false, true) => (full / 4).max(3),
            (false, false) => full,
        }
    }

    /// The length of a window: `full` milliseconds, or a quarter of that in a quick run.
    pub(crate) fn length(&self, full: u64) -> Duration {
        Duration::from_millis(if self.quick { full / 4 } else { full })
    }
}

pub(crate) fn runtime() -> Arc<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be made");
    Arc::new(runtime)
}
