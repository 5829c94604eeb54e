//! The measurements that both kinds of holder process take and report.

use std::io::BufRead;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::statistics::at;
use crate::work::{Answer, count};

/// When each lock was renewed last, and how late that was.
pub(super) struct Times {
    start: Instant,
    period: Duration,
    kept: Mutex<Kept>,
}

struct Kept {
    last: Vec<Option<Duration>>,
    late: Vec<f32>,
}

impl Times {
    pub(super) fn new(locks: usize, lease: Duration) -> Self {
        // touches the pages now, so that they don't count as memory of the locks
        let kept = Kept {
            last: vec![Some(Duration::MAX); locks],
            late: vec![f32::MAX; locks * 4],
        };
        let times = Self {
            start: Instant::now(),
            period: lease / 3,
            kept: Mutex::new(kept),
        };
        let mut kept = times.kept();
        kept.last.fill(None);
        kept.late.clear();
        drop(kept);
        times
    }

    /// Records that a lock was acquired or renewed.
    pub(super) fn renewed(&self, lock: usize) {
        let (now, mut kept) = (self.start.elapsed(), self.kept());
        let Some(last) = kept.last.get_mut(lock) else {
            return;
        };
        if let Some(before) = last.replace(now) {
            let late = now.saturating_sub(before).saturating_sub(self.period);
            kept.late.push(late.as_secs_f32());
        }
    }

    fn kept(&self) -> std::sync::MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer(&self) -> Answer {
        let late: Vec<f64> = self
            .kept()
            .late
            .iter()
            .map(|late| f64::from(*late))
            .collect();
        Answer::of([
            ("renewals", count(late.len())),
            ("late p99", at(late.clone(), 99)),
            ("latest", late.into_iter().fold(0.0, f64::max)),
        ])
    }
}

/// Reports that the locks are held. Then, on request, reports how late their renewals were.
#[expect(clippy::print_stdout, reason = "the benchmark reads it")]
pub(super) fn report(locks: usize, before: u64, tasks: usize, times: &Times) {
    // lets background releases finish
    std::thread::sleep(Duration::from_millis(500));
    let grown = tests::memory::resident()
        .unwrap_or(0)
        .saturating_sub(before);
    let threads = std::fs::read_dir("/proc/self/task").map_or(0, Iterator::count);
    let memory = f64::from(u32::try_from(grown).unwrap_or(u32::MAX)) / count(locks);
    let numbers = [
        ("memory", memory),
        ("threads", count(threads)),
        ("tasks", count(tasks)),
    ];
    let line = |answer: &Answer| serde_json::to_string(answer).expect("plain data");
    println!("{}", line(&Answer::of(numbers)));
    let mut job = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut job)
        .expect("the benchmark writes");
    println!("{}", line(&times.answer()));
}
