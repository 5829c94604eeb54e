//! An unrelated client of the same server. It acquires its own lock about 200 times a second.

use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use crate::floor::Floor;
use crate::work::Samples;

pub(super) struct Bystander {
    runtime: Runtime,
    floor: Floor,
    length: Duration,
}

impl Bystander {
    pub(super) fn new(address: &str, has_short_lease: bool) -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("a runtime can be made");
        let floor = runtime.block_on(Floor::connect(address));
        // two renewals of every lock
        let length = Duration::from_secs(if has_short_lease { 4 } else { 20 });
        Self {
            runtime,
            floor,
            length,
        }
    }

    /// In microseconds.
    pub(super) fn p99(&self) -> f64 {
        self.runtime.block_on(async {
            let (start, mut times) = (Instant::now(), Samples::default());
            while start.elapsed() < self.length {
                let begin = Instant::now();
                self.floor.pair("bench:bystander").await;
                times.push(begin.elapsed());
                tokio::time::sleep(Duration::from_millis(4)).await;
            }
            times.at(99)
        })
    }
}
