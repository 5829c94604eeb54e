//! The counter that a terminal shows during a run. It is no part of the report, so its failure must
//! not end the run.

use std::time::Duration;

use crate::cli::Screen;
use crate::os::clock::{self, Moment};

const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Progress {
    shown_at: Option<Moment>,
    /// The width of the counter that is on the terminal now.
    width: usize,
}

impl Progress {
    pub(super) fn show(&mut self, keys: u64, screen: &mut Screen<'_>) {
        if !screen.shows_progress || self.shown_at.is_some_and(|at| clock::now() < at + INTERVAL) {
            return;
        }
        self.shown_at = Some(clock::now());
        let counter = format!("keys so far: {keys}");
        self.width = counter.len();
        drop(write!(screen.complaints, "{counter}\r"));
    }

    pub(super) fn erase(&mut self, screen: &mut Screen<'_>) {
        let width = std::mem::take(&mut self.width);
        if width > 0 {
            drop(write!(screen.complaints, "{:width$}\r", ""));
        }
    }
}
