//! The checks, and the search through all states of a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use stateright::{Checker, HasDiscoveries, Model, Property};
use tests::timing;

use crate::acquisition::Phase;
use crate::rules::{Bound, Config};
use crate::world::{Step, World};

pub(crate) const OWNS: &str = "a running function owns the lock with its token";
pub(crate) const ONE_RUNS: &str = "at most one function runs";
pub(crate) const TOKENS_GROW: &str = "tokens grow";
pub(crate) const OWN_TOKEN: &str = "a lock is confirmed by its own token only";
pub(crate) const IN_ORDER: &str = "no ticket passes a living one";
pub(crate) const KEEPS_PLACE: &str = "a living ticket keeps its place";
pub(crate) const NOT_TO_DEAD: &str = "no handoff goes to a dead ticket";
pub(crate) const WHOLE_LEASE: &str = "a function starts with its whole lease";
pub(crate) const BOUND: &str = "the bound holds";
const SERVED: &str = "everybody can be served";

struct Lock {
    config: Config,
    /// The only check of this run; without one there are all.
    only: Option<&'static str>,
    /// The most ticks of what the run measures.
    most: Arc<AtomicU8>,
}

impl Model for Lock {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(&self.config)]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        world.steps(&self.config, steps);
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        next.step(&self.config, step);
        self.most.fetch_max(next.seen.ticks, Ordering::Relaxed);
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut checks: Vec<Property<Self>> = vec![
            Property::always(OWNS, owns),
            Property::always(ONE_RUNS, one_runs),
            Property::always(TOKENS_GROW, |_, world: &World| !world.seen.token_fell),
            Property::always(OWN_TOKEN, |_, world: &World| {
                !world.seen.confirmed_by_another_token
            }),
            Property::always(IN_ORDER, |_, world: &World| !world.seen.passed_a_waiter),
            Property::always(KEEPS_PLACE, |_, world: &World| !world.seen.lost_its_place),
            Property::always(NOT_TO_DEAD, |_, world: &World| !world.server.gave_to_dead),
            Property::always(WHOLE_LEASE, |_, world: &World| !world.seen.started_short),
            Property::always(BOUND, |lock: &Self, world: &World| {
                world.seen.ticks <= lock.config.bound.most()
            }),
            Property::sometimes(SERVED, |_, world: &World| {
                world.acquisitions.iter().all(|of| of.phase == Phase::Done)
            }),
        ];
        if let Some(only) = self.only {
            checks.retain(|check| check.name == only);
        }
        checks
    }
}

/// After a loss of all data two functions may run for a while. Their tokens differ.
fn owns(lock: &Lock, world: &World) -> bool {
    let of = (0..).zip(&world.acquisitions);
    let mut running = of.filter(|(_, of)| of.phase == Phase::Held);
    lock.config.faults.losses > 0
        || running.all(|(ticket, of)| {
            let owner = world.server.owner;
            owner.is_some_and(|owner| (owner.ticket, owner.token) == (ticket, of.token))
        })
}

fn one_runs(lock: &Lock, world: &World) -> bool {
    let running = world
        .acquisitions
        .iter()
        .filter(|of| of.phase == Phase::Held);
    lock.config.faults.losses > 0 || running.count() <= 1
}

struct Found {
    states: usize,
    depth: usize,
    most: u8,
    /// The checks that fail, each with a run to it.
    failures: Vec<(&'static str, Vec<Step>)>,
    served: bool,
}

fn search(config: &Config, only: Option<&'static str>) -> Found {
    let most = Arc::new(AtomicU8::new(0));
    let lock = Lock {
        config: config.clone(),
        only,
        most: Arc::clone(&most),
    };
    let search = lock.checker().finish_when(HasDiscoveries::AnyFailures);
    let done = search.spawn_bfs().join();
    let found = done.discoveries();
    let served = found.contains_key(SERVED);
    let failures = found.into_iter().filter(|(check, _)| *check != SERVED);
    Found {
        states: done.unique_state_count(),
        depth: done.max_depth(),
        most: most.load(Ordering::Relaxed),
        failures: failures
            .map(|(check, path)| (check, path.into_actions()))
            .collect(),
        served,
    }
}

fn listed(steps: &[Step]) -> String {
    let steps = steps.iter().map(|step| format!("\n  {step:?}"));
    steps.collect()
}

/// Goes through every state. No check may fail, and it must be possible to serve everybody.
#[expect(clippy::print_stderr, reason = "--nocapture shows the search's size")]
pub(crate) fn holds(name: &str, config: &Config) {
    let start = std::time::Instant::now();
    let found = search(config, None);
    if let Some((check, steps)) = found.failures.first() {
        panic!("{name}: not true: {check}{}", listed(steps));
    }
    assert!(
        found.served,
        "{name}: nobody could be served, so this proves nothing"
    );
    let most = match config.bound {
        Bound::None => String::new(),
        _ => format!(", at most {} ticks", found.most),
    };
    eprintln!(
        "{name}: {} states, depth {}{most}, {:.1} s",
        found.states,
        found.depth,
        start.elapsed().as_secs_f32()
    );
}

/// The same for what takes long: only with `LOCK_TEST_LONG=1`.
#[expect(clippy::print_stderr, reason = "says what didn't run")]
pub(crate) fn holds_long(name: &str, config: &Config) {
    if timing::is_long() {
        holds(name, config);
    } else {
        eprintln!("{name}: skipped; LOCK_TEST_LONG=1 runs it");
    }
}

/// This check must fail. Shows a shortest run to the failure.
#[expect(clippy::print_stderr, reason = "--nocapture shows the failing run")]
pub(crate) fn breaks(rule: &str, config: &Config, check: &'static str) {
    let start = std::time::Instant::now();
    // breadth first and with one thread, so the first run that is found is a shortest one
    let found = search(config, Some(check));
    assert!(
        !found.failures.is_empty(),
        "without \"{rule}\" it is still true: {check}"
    );
    let steps = &found.failures[0].1;
    eprintln!(
        "without \"{rule}\": {} steps, {} states, {:.1} s: not true: {check}{}",
        steps.len(),
        found.states,
        start.elapsed().as_secs_f32(),
        listed(steps)
    );
}
