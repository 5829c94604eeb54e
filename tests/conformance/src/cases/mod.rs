//! The cases. `suite.rs` lists them, with the capabilities that they need.

pub mod delivery;
pub mod exits;
pub mod fifo;
pub mod handoff_requests;
pub mod holding;
pub mod interrupted_list;
pub mod loss;
pub mod mark_labels;
pub mod mark_requests;
pub mod marks;
pub mod messages;
pub mod nesting;
pub mod once;
pub mod once_requests;
pub mod outcomes;
pub mod queueing;
pub mod real_time;
pub mod requests;
pub mod several;
pub mod shared_requests;
pub mod sharing;
pub mod taking;
pub mod whole_lease;

use std::sync::Mutex;

use crate::Scene;

/// Events in order.
#[derive(Debug, Default)]
struct Log(Mutex<Vec<String>>);

impl Log {
    fn note(&self, what: impl Into<String>) {
        self.0.lock().unwrap().push(what.into());
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}
