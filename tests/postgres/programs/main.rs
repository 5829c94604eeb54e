//! Generates programs with `within` and `transaction`, runs them on a real PostgreSQL, and judges them by their rows.
//!
//! | file | job |
//! |---|---|
//! | `program.rs`, `generator.rs` | a program as data, and how it is chosen |
//! | `interpreter/`, `functions.rs` | the callers and the locked functions that run it |
//! | `actions.rs`, `clients.rs`, `database.rs` | its statements, the clients that send them, and the server |
//! | `trace.rs` | what it has seen |
//! | `judge.rs`, `causes.rs`, `exceptions.rs` | the rules, and where they end |
//! | `made_up.rs` | tests of the judge |
//!
//! `tests/README.md` explains the environment variables.

mod actions;
mod causes;
mod clients;
mod database;
mod exceptions;
mod functions;
mod generator;
mod interpreter;
mod judge;
mod made_up;
mod program;
mod trace;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{Write, stderr};
use std::time::{Duration, Instant};

use proptest::strategy::Strategy;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};
use tests::timing;

use crate::causes::LIBRARY_PANIC;
use crate::database::Database;
use crate::exceptions::Exception;
use crate::interpreter::{DIESEL_PANIC, MEANT};
use crate::judge::judge;

/// How many programs run if no time is given.
const PROGRAMS: u64 = 1_500;
const LONG_RUN: Duration = Duration::from_secs(10 * 60);
const LONGEST_SHRINKING: Duration = Duration::from_secs(30);

#[test]
fn generated_programs_keep_the_rules() {
    let is_long = timing::is_long();
    let first_seed = variable("LOCK_TEST_PROGRAMS_SEED").unwrap_or_else(|| {
        if is_long {
            rand::random::<u64>() >> 16
        } else {
            0
        }
    });
    let time = variable("LOCK_TEST_PROGRAMS_SECONDS")
        .map(Duration::from_secs)
        .or(is_long.then_some(LONG_RUN));
    hide_expected_panics();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    // pools need the runtime when they are dropped
    let _entered = runtime.enter();
    let database = runtime.block_on(Database::start());
    let uses = RefCell::new(BTreeMap::from(
        Exception::CEILINGS.map(|(it, _)| (it, 0_u32)),
    ));
    let check = |program| {
        let (trace, rows) = runtime.block_on(interpreter::run(&database, &program));
        let exceptions = judge(&trace, rows.as_ref()).map_err(|violation| {
            runtime.block_on(database.reset());
            TestCaseError::fail(format!("{violation}\n\n{program:?}\n\n{trace}\n{rows:?}"))
        })?;
        for exception in exceptions {
            uses.borrow_mut()
                .entry(exception)
                .and_modify(|count| *count += 1);
        }
        Ok(())
    };

    let (programs, start, mut count) = (generator::program(), Instant::now(), 0_u32);
    while count == 0 || time.map_or(u64::from(count) < PROGRAMS, |time| start.elapsed() < time) {
        let (seed, elapsed) = (first_seed.wrapping_add(count.into()), start.elapsed());
        let mut runner = runner(seed);
        let program = programs.new_tree(&mut runner).unwrap();
        if let Err(TestError::Fail(reason, _) | TestError::Abort(reason)) =
            runner.run_one(program, check)
        {
            panic!(
                "LOCK_TEST_PROGRAMS_SEED={seed} fails, after {count} programs in {elapsed:.0?}. Shrunk, it breaks {reason}"
            );
        }
        count += 1;
    }

    let mut report = format!(
        "programs: {count} in {:.0?}, from seed {first_seed}\n",
        start.elapsed()
    );
    let uses = uses.take();
    for (exception, &uses) in &uses {
        let share = f64::from(uses) * 100.0 / f64::from(count);
        report += &format!("programs: {share:5.2}% ({uses}) needed the exception {exception:?}\n");
    }
    // the harness would hide `eprint!` for a test that passes
    stderr()
        .write_all(format!("\n{report}").as_bytes())
        .unwrap();
    if first_seed == 0 && time.is_none() {
        for (exception, ceiling) in Exception::CEILINGS {
            assert!(
                uses[&exception] <= ceiling,
                "more than {ceiling} programs needed {exception:?}"
            );
        }
    }
}

/// Each program has a seed of its own, so that a run can begin with the one that has failed.
fn runner(seed: u64) -> TestRunner {
    let config = Config {
        failure_persistence: None,
        max_shrink_iters: 10_000,
        max_shrink_time: LONGEST_SHRINKING.as_millis().try_into().unwrap(),
        ..Config::default()
    };
    TestRunner::new_with_rng(
        config,
        TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)),
    )
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is {text:?}; give a whole number")),
    )
}

/// Hundreds of them would bury the report of a failure.
fn hide_expected_panics() {
    let show = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.to_string();
        let is_from_this_file = panic
            .location()
            .is_some_and(|place| place.file() == file!());
        if is_from_this_file
            || ![MEANT, LIBRARY_PANIC, DIESEL_PANIC]
                .iter()
                .any(|part| text.contains(part))
        {
            show(panic);
        }
    }));
}
