//! Measures the sides in alternating slices of time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::seq::SliceRandom;
use rustix::time::{ClockId, clock_gettime};
use tracing::Dispatch;

use crate::interval::median;
use crate::sides::{cycles, off, on, runtime, subscriber};
use crate::switch::Switch;

const CYCLES: u32 = 200;

/// The wall time and CPU time of one slice. CPU time is the user and system time of all threads.
type Slice = (Duration, Duration);

pub(crate) fn compare(url: &str, rounds: usize) -> Vec<String> {
    let events = Arc::new(AtomicU64::new(0));
    let sides = [off(url), off(url), on(url, &events)];
    // a recorder can be installed once
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let switch = Switch::install(recorder);
    let subscribers = [Dispatch::none(), subscriber()];
    let runtime = runtime();
    let mut slices: Vec<[Slice; 3]> = Vec::new();
    for round in 0..=rounds {
        let mut order = [0, 1, 2];
        order.shuffle(&mut rand::rng());
        let mut of = [Slice::default(); 3];
        for side in order {
            let (Some(locks), Some(slice)) = (sides.get(side), of.get_mut(side)) else {
                continue;
            };
            switch.set(side == 2);
            let [nobody, somebody] = &subscribers;
            let subscriber = if side == 2 { somebody } else { nobody };
            let (wall, busy) = (Instant::now(), busy());
            tracing::dispatcher::with_default(subscriber, || {
                runtime.block_on(cycles(locks, CYCLES));
            });
            *slice = (wall.elapsed(), self::busy().saturating_sub(busy));
        }
        // the first round is a warm-up
        if round > 0 {
            slices.push(of);
        }
    }
    let mut lines = Vec::new();
    for (name, time) in [
        (
            "wall time",
            (|slice: &Slice| slice.0) as fn(&Slice) -> Duration,
        ),
        ("processor time", |slice| slice.1),
    ] {
        let micros = |slice: &Slice| time(slice).as_secs_f64() * 1e6 / f64::from(CYCLES);
        let base = median(slices.iter().map(|[off, _, _]| micros(off)).collect());
        let over = |side: fn(&[Slice; 3]) -> &Slice| {
            let ratios = slices
                .iter()
                .map(|round| micros(side(round)) / micros(&round[0]) - 1.0);
            median(ratios.collect()).percent()
        };
        lines.push(format!(
            "{name}: off {:.1} µs a cycle; on {}; off again {}",
            base.middle,
            over(|[_, _, on]| on),
            over(|[_, again, _]| again),
        ));
    }
    lines.push(format!(
        "{rounds} rounds of {CYCLES} cycles each, {} events emitted",
        events.load(Ordering::Relaxed)
    ));
    lines
}

fn busy() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).expect("it began at nought")
}
