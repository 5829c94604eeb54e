//! Collects a [`History`], with the log and any panics. A program and its managers run on one
//! thread, so each thread has its own history.

use std::cell::RefCell;
use std::fmt::Debug;
use std::sync::Once;

use tokio::time::Instant;
use tracing::field::Field;
use tracing::{Event, Id, Level, Metadata, span};

use crate::history::{At, History, Line, NEVER};

struct Recording {
    history: History,
    start: Instant,
    events: u64,
}

thread_local! {
    static RECORDING: RefCell<Option<Recording>> = const { RefCell::new(None) };
}

/// Runs `future` in virtual time, and returns what was noted and logged meanwhile.
pub(crate) fn record(future: impl Future<Output = ()>) -> History {
    listen();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        RECORDING.set(Some(Recording {
            history: History::default(),
            start: Instant::now(),
            events: 0,
        }));
        future.await;
        RECORDING.take().unwrap().history
    })
}

/// Lets `write` add an event to the history. Outside [`record`], this does nothing.
pub(crate) fn note<T: Default>(write: impl FnOnce(&mut History, At) -> T) -> T {
    RECORDING.with_borrow_mut(|recording| {
        let Some(recording) = recording else {
            return T::default();
        };
        recording.events += 1;
        let now = At {
            ms: recording.start.elapsed().as_millis().try_into().unwrap(),
            order: recording.events,
        };
        write(&mut recording.history, now)
    })
}

fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing::subscriber::set_global_default(Log).unwrap();
        let print = std::panic::take_hook();
        // A program's own panics use `resume_unwind`, which doesn't call this hook.
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            note(|history, _| history.panics += 1);
        }));
    });
}

struct Log;

impl tracing::Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line {
            at: NEVER,
            level: *event.metadata().level(),
            key: None,
            call: None,
            text: String::new(),
        };
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => line.text = format!("{value:?}"),
            "key" => line.key = format!("{value:?}").pop(),
            "function" => line.call = format!("{value:?}").trim_matches('"').parse().ok(),
            _ => {}
        });
        if line.text != "lock manager started" {
            note(|history, at| history.lines.push(Line { at, ..line }));
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
