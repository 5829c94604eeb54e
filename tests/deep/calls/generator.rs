//! Chooses the program of a seed.
//!
//! A fault usually needs a few features to meet at the right moment. So each program only uses
//! about half of the features, and draws all its times close to two values.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::program::{
    Action, Fault, Form, Handle, LONG_TTL, Lock, Mode, PLAIN_KEYS, Step, USUAL_LEASE,
};

const DEEPEST: u32 = 6;
/// This outlasts every lease and every limit.
const HANG: u64 = 4_000;

#[derive(Clone, Copy)]
enum Feature {
    Attribute,
    Background,
    Concurrency,
    Continue,
    DeepNesting,
    EarlyRelease,
    Effects,
    Faults,
    Guards,
    Lists,
    MaxHold,
    MinHold,
    Modes,
    NestedJoins,
    OnceOutside,
    OneTime,
    Outages,
    Panics,
    RunToEnd,
    SecondManager,
    Serve,
    Sharing,
    ShortLease,
    ShortTtl,
    Shutdown,
    Spawns,
    Unrenewed,
    Wait,
}

struct Generator {
    random: StdRng,
    /// One bit for each [`Feature`].
    features: u32,
    times: [u64; 2],
    /// All calls of a program share their TTL, because the manual warns against changing it.
    ttl: u64,
    last_id: usize,
    steps_left: u32,
}

pub(crate) fn generate(seed: u64) -> Step {
    let mut random = StdRng::seed_from_u64(seed);
    let mut generator = Generator {
        features: random.random(),
        random,
        times: [0; 2],
        ttl: LONG_TTL,
        last_id: 0,
        steps_left: 0,
    };
    generator.draw_program()
}

/// The first `max_hold` or `wait` in these steps.
fn find_limit(steps: &[Step]) -> Option<u64> {
    steps.iter().find_map(|step| {
        let own = if let Action::Call(lock) = &step.action {
            lock.max_hold.or(lock.wait)
        } else {
            None
        };
        own.or_else(|| find_limit(&step.children))
    })
}

impl Generator {
    fn draw_program(&mut self) -> Step {
        self.times = [self.pick(&[500, 1_000, 1_000, 2_000, 3_000]); 2];
        if !self.has(Feature::OneTime) {
            self.times[0] = self.pick(&[0, 100, 500, 1_000]);
        }
        if self.uses(Feature::ShortTtl, 50) {
            self.ttl = self.draw_time().max(1) * self.pick(&[1, 1, 2]);
        }
        let mut tasks = Vec::new();
        for _ in 0..self.pick(&[1, 2, 2, 3, 4]) {
            self.steps_left = self.pick(&[3, 6, 10]);
            tasks.push(self.draw_steps(0, false));
        }
        if self.uses(Feature::Faults, 70) {
            let fault = self.draw_fault();
            tasks.push(vec![self.make_step(fault, Vec::new())]);
        }
        if self.uses(Feature::Shutdown, 50) {
            let budget = self.pick(&[0, 625, 1_250, 2_500, 6_000]);
            let signal = self.draw_time();
            let step = if self.has(Feature::Serve) {
                self.make_step(Action::Serve { signal, budget }, tasks.remove(0))
            } else {
                self.make_step(Action::Shutdown { budget }, Vec::new())
            };
            tasks.push(vec![step]);
        }
        // Heartbeats keep a rhythm that starts with their manager, so programs start anywhere in it.
        let start = self.random.random_range(0..500);
        let tasks = tasks
            .into_iter()
            .map(|steps| self.draw_task(start, steps))
            .collect();
        self.make_step(Action::Program, tasks)
    }

    fn draw_task(&mut self, start: u64, steps: Vec<Step>) -> Step {
        let manager = self.pick(&[0, 0, 0, 1, 1, 2]);
        let at = start + self.draw_time() * self.pick(&[0, 1]);
        self.make_step(Action::Task { manager, at }, steps)
    }

    fn draw_steps(&mut self, depth: u32, in_function: bool) -> Vec<Step> {
        let count = self.pick(&[1, 1, 1, 2, 2, 3]);
        (0..count)
            .map(|_| self.draw_step(depth, in_function))
            .collect()
    }

    fn draw_step(&mut self, depth: u32, in_function: bool) -> Step {
        let leaves = 6 * depth
            + if self.has(Feature::DeepNesting) {
                0
            } else {
                30
            };
        let is_leaf =
            self.steps_left == 0 || depth == DEEPEST || (in_function && self.happens(leaves));
        self.steps_left = self.steps_left.saturating_sub(1);
        if is_leaf {
            let action = self.draw_leaf(in_function);
            return self.make_step(action, Vec::new());
        }
        let mut action = self.draw_branch(in_function);
        let is_function = matches!(&action, Action::Call(lock) if lock.form != Form::Guard);
        if let Action::Call(lock) = &action
            && is_function
            && self.uses(Feature::NestedJoins, 10)
        {
            let join = self.draw_nested_join(lock, depth + 1);
            return self.make_step(action, vec![join]);
        }
        let mut children = self.draw_steps(depth + 1, in_function || is_function);
        // A timeout is most likely to do harm just when something inside it ends.
        if let Action::Timeout(time) = &mut action
            && let Some(limit) = find_limit(&children)
            && self.happens(70)
        {
            *time = limit + self.pick(&[0, 1, 1, 1, 2, 50]);
        }
        if action.is_concurrent() {
            let both = [children, self.draw_steps(depth + 1, in_function)];
            children = both
                .map(|steps| self.make_step(Action::Sequence, steps))
                .into();
        }
        self.make_step(action, children)
    }

    /// Draws concurrent calls for their caller's keys, which independent choices hardly ever give.
    fn draw_nested_join(&mut self, caller: &Lock, depth: u32) -> Step {
        let count = self.pick(&[2, 2, 3]);
        self.steps_left = self.steps_left.saturating_sub(count);
        let mut calls = Vec::new();
        for _ in 0..count {
            let lock = loop {
                let mut lock = self.draw_lock(true);
                lock.keys = vec![self.pick(&caller.keys)];
                if lock.once.is_none() && lock.form != Form::Guard {
                    break lock;
                }
            };
            let body = self.draw_step(depth, true);
            calls.push(self.make_step(Action::Call(lock), vec![body]));
        }
        let action = self.pick(&[Action::Join, Action::Join, Action::TryJoin, Action::Select]);
        self.make_step(action, calls)
    }

    fn draw_leaf(&mut self, in_function: bool) -> Action {
        loop {
            return match self.random.random_range(0..22) {
                0..=6 => Action::Sleep(self.draw_time()),
                7..=11 => Action::Sleep(HANG),
                12..=14 => Action::Fail,
                15 if self.has(Feature::Panics) => Action::Panic,
                16..=17 if self.has(Feature::Effects) => Action::Effect { taken_back: false },
                18..=20 if self.has(Feature::Faults) => self.draw_fault(),
                21 if in_function && self.has(Feature::EarlyRelease) => Action::Release,
                _ => continue,
            };
        }
    }

    fn draw_branch(&mut self, in_function: bool) -> Action {
        loop {
            return match self.random.random_range(0..24) {
                0..=9 => Action::Call(self.draw_lock(in_function)),
                10..=13 => Action::Timeout(self.draw_time()),
                14..=16 if in_function && self.has(Feature::Spawns) => {
                    let abort = Handle::AbortAfter(self.draw_time());
                    Action::Spawn {
                        scope: self.happens(75),
                        then: self.pick(&[Handle::Await, Handle::Await, Handle::Detach, abort]),
                    }
                }
                // The manual says to put it around the outermost call.
                14..=16 if !in_function && self.has(Feature::RunToEnd) => Action::RunToEnd {
                    is_layer: self.happens(50),
                },
                17..=19 if self.has(Feature::Concurrency) => {
                    self.pick(&[Action::Join, Action::TryJoin, Action::Select])
                }
                20 if self.has(Feature::SecondManager) => Action::Manager(self.pick(&[0, 1])),
                21 => Action::IgnoreError,
                22 => Action::RetryAfter(self.pick(&[0, 0, 100, HANG])),
                23 if in_function && self.has(Feature::Effects) => {
                    Action::Effect { taken_back: true }
                }
                _ => continue,
            };
        }
    }

    fn draw_lock(&mut self, in_function: bool) -> Lock {
        let favours_once = !in_function && self.has(Feature::OnceOutside);
        let has_once = self.happens(if favours_once { 85 } else { 30 });
        let form = if self.uses(Feature::Attribute, 40) {
            Form::Attribute
        } else if !has_once && self.uses(Feature::Guards, 35) {
            Form::Guard
        } else {
            Form::Run
        };
        loop {
            let lock = self.draw_options(form, has_once);
            if lock.is_valid() {
                return lock;
            }
        }
    }

    fn draw_options(&mut self, form: Form, has_once: bool) -> Lock {
        let keys = if has_once {
            self.pick(&["x", "x", "y", "z"])
        } else if self.uses(Feature::Lists, 35) {
            self.pick(&["ab", "ba", "ap", "abx"])
        } else {
            self.pick(&["a", "a", "a", "a", "b", "b", "p", "p", "x"])
        };
        let mode = if self.uses(Feature::Modes, 45) {
            self.pick(&[Mode::Reject, Mode::Skip])
        } else {
            Mode::Queue
        };
        Lock {
            form,
            keys: keys.chars().collect(),
            mode,
            wait: self.uses(Feature::Wait, 60).then(|| self.draw_time()),
            lease: if self.uses(Feature::ShortLease, 40) {
                1_000
            } else {
                USUAL_LEASE
            },
            max_hold: self
                .uses(Feature::MaxHold, if has_once { 25 } else { 65 })
                .then(|| self.draw_time().max(1)),
            min_hold: self.uses(Feature::MinHold, 20).then(|| self.draw_time()),
            once: has_once.then_some(self.ttl),
            refuses: has_once && self.happens(50),
            is_unrenewed: self.uses(Feature::Unrenewed, 25),
            is_shared: self.uses(Feature::Sharing, 50),
            in_background: self.uses(Feature::Background, 25),
            continues: self.uses(Feature::Continue, 30),
        }
    }

    fn draw_fault(&mut self) -> Action {
        if self.uses(Feature::Outages, 15) {
            return Action::Forget(self.pick(&PLAIN_KEYS));
        }
        let fault = if self.uses(Feature::Outages, 70) {
            self.pick(&[Fault::Cut, Fault::LoseReplies])
        } else if self.uses(Feature::Outages, 50) {
            Fault::LoseHandoffs
        } else {
            Fault::Slow(self.pick(&[1, 50, 200, 400, 800]))
        };
        let brief = self.draw_time();
        let lasts = self.pick(&[brief, brief, 3_500, 9_000]);
        Action::Backend { fault, lasts }
    }

    fn draw_time(&mut self) -> u64 {
        let times = self.times;
        // A lease of one second has its deadline 12 ms before its end.
        let offset = self.pick(&[0, 0, 0, 0, -1, 1, 2, -12, -50, 50, 100, 300]);
        self.pick(&times).saturating_add_signed(offset)
    }

    fn make_step(&mut self, action: Action, children: Vec<Step>) -> Step {
        self.last_id += 1;
        Step {
            id: self.last_id,
            action,
            children,
        }
    }

    fn has(&self, feature: Feature) -> bool {
        self.features & (1 << feature as u32) != 0
    }

    fn uses(&mut self, feature: Feature, percent: u32) -> bool {
        self.has(feature) && self.happens(percent)
    }

    fn happens(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).unwrap().clone()
    }
}
