//! A recorder that can be disabled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metrics_0_25::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};

/// Turns the recorder on and off.
pub(crate) struct Switch(Arc<AtomicBool>);

struct Switched<R>(R, Arc<AtomicBool>);

impl Switch {
    pub(crate) fn install(recorder: impl Recorder + Send + Sync + 'static) -> Self {
        let on = Arc::new(AtomicBool::new(false));
        metrics_0_25::set_global_recorder(Switched(recorder, Arc::clone(&on)))
            .expect("it is the first");
        Self(on)
    }

    pub(crate) fn set(&self, on: bool) {
        self.0.store(on, Ordering::Relaxed);
    }
}

impl<R> Switched<R> {
    fn is_on(&self) -> bool {
        self.1.load(Ordering::Relaxed)
    }
}

impl<R: Recorder> Recorder for Switched<R> {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        if self.is_on() {
            self.0.register_counter(key, metadata)
        } else {
            Counter::noop()
        }
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        if self.is_on() {
            self.0.register_gauge(key, metadata)
        } else {
            Gauge::noop()
        }
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        if self.is_on() {
            self.0.register_histogram(key, metadata)
        } else {
            Histogram::noop()
        }
    }
}
