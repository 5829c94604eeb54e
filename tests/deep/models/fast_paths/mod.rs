//! Compares the scripts of `once` with and without their fast paths.

mod side;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use redis::Value;
use tests::{RedisServer, timing};

use side::{KEYS, Script, Side};

/// TTLs follow the real clock, so two times count as equal within this many ms. The durations
/// below differ by much more, and none of them ends during a run.
const TOLERANCE: u64 = 100_000;
const LEASE: &str = "1000000";
const MIN_HOLD: &str = "2000000";
const PRESENCE: &str = "3000000";
const MARK: &str = "8000000";
/// One result expires before a queue, and the other after it.
const RESULT_TTLS: [&str; 2] = ["5000000", "9000000"];

#[derive(Clone, Debug)]
enum Step {
    Acquire {
        ticket: u8,
        mode: &'static str,
        mark: &'static str,
        /// Until its deadline. With 0, the request is stale.
        millis_left: u64,
        has_waited: bool,
    },
    Release {
        ticket: u8,
        min_hold: bool,
        ending: &'static str,
        has_result: bool,
        ttl: &'static str,
    },
    Withdraw(u8),
    /// These keys expire or are evicted.
    Lose(Vec<&'static str>),
    /// Another program stores a list under this name.
    Foreign(&'static str),
}

fn steps() -> impl Strategy<Value = Step> {
    // Most requests come from one ticket, so that many are repeated, or release a held lock.
    let ticket = || select(&[1, 1, 1, 1, 2, 2, 3][..]);
    let chance = prop::bool::weighted;
    let acquire = (
        ticket(),
        select(&["queue", "queue", "reject"][..]),
        select(&[MARK, MARK, MARK, ""][..]),
        select(&[0, 1, 1_000, 1_000, 1_000][..]),
        chance(0.2),
    );
    let release = (
        ticket(),
        chance(0.15),
        prop_oneof![3 => Just("succeeded"), 1 => select(&["failed", "interrupted 7 again", ""][..])],
        chance(0.8),
        select(&RESULT_TTLS[..]),
    );
    prop_oneof![
        16 => acquire.prop_map(|(ticket, mode, mark, millis_left, has_waited)| {
            Step::Acquire { ticket, mode, mark, millis_left, has_waited }
        }),
        8 => release.prop_map(|(ticket, min_hold, ending, has_result, ttl)| {
            Step::Release { ticket, min_hold, ending, has_result, ttl }
        }),
        1 => ticket().prop_map(Step::Withdraw),
        3 => select(&KEYS[..]).prop_map(|key| Step::Lose(vec![key])),
        6 => prop::sample::subsequence(&KEYS[..], 2..8).prop_map(Step::Lose),
        1 => select(&KEYS[..]).prop_map(Step::Foreign),
    ]
}

/// Tickets 2 and 3 belong to the same process.
fn owner_token(ticket: u8) -> String {
    format!("{:016}{ticket:016}", ticket / 2)
}

/// Returns the reply to a step at the time `micros`, or the code of its error.
fn execute(side: &Side, step: &Step, micros: u64) -> String {
    side.set_clock(micros);
    let reply = match *step {
        Step::Acquire {
            ticket,
            mode,
            mark,
            millis_left,
            has_waited,
        } => {
            let deadline = micros / 1_000 + millis_left;
            let options = format!("{deadline} {PRESENCE} {mode}  channel host:");
            // A result doesn't remove ticket 3 from the queue, so that ticket gets a handoff.
            let record = format!(",\"key\":\"boleto\",\"once\":{}}}", ticket != 3);
            let waited_as = if has_waited { "1" } else { "" };
            let label = format!("{ticket} header of {ticket}");
            let ticket = owner_token(ticket);
            side.call(
                Script::Acquire,
                &[&ticket, &record, LEASE, &options, mark, waited_as, &label],
            )
        }
        Step::Release {
            ticket,
            min_hold,
            ending,
            has_result,
            ttl,
        } => {
            let ticket = owner_token(ticket);
            let result = format!("paid at {micros}");
            let mut arguments = vec![ticket.as_str()];
            arguments.extend(min_hold.then_some(MIN_HOLD));
            arguments.extend([ending, if has_result { &result } else { "" }, ttl, "0"]);
            side.call(Script::Release, &arguments)
        }
        Step::Withdraw(ticket) => {
            let ticket = owner_token(ticket);
            side.call(Script::Withdraw, &[&ticket, &format!("host:{ticket}")])
        }
        Step::Lose(ref keys) => side.raw.attempt(&[&["DEL"], &keys[..]].concat()),
        Step::Foreign(key) => {
            side.raw.run::<()>(&["DEL", key]);
            side.raw.attempt(&["RPUSH", key, "foreign"])
        }
    };
    match reply {
        // As `release.lua` says, `'FREE'` and `{'FREE'}` are the same reply.
        Ok(reply) => {
            let parts = reply.into_sequence().unwrap_or_else(|word| vec![word]);
            let words: Vec<String> = redis::from_redis_value(Value::Array(parts)).unwrap();
            words.join(" ")
        }
        Err(error) => error.code().unwrap().to_owned(),
    }
}

/// Whether two words are equal, or are close times in ms. A token has 16 digits, and must be equal.
fn agree((one, other): (&str, &str)) -> bool {
    match (one.parse::<u64>(), other.parse::<u64>()) {
        (Ok(a), Ok(b)) if a > TOLERANCE && one.len() < 16 => a.abs_diff(b) < TOLERANCE,
        _ => one == other,
    }
}

/// Executes a step on both sides, and compares their replies and keys.
fn compare(sides: &[Side; 2], step: &Step, micros: u64) {
    let outcome = |side| format!("{}\n{}", execute(side, step, micros), side.dump());
    let [fast, general] = sides.each_ref().map(outcome);
    let words = str::split_whitespace;
    assert!(
        words(&fast).count() == words(&general).count()
            && words(&fast).zip(words(&general)).all(agree),
        "{step:?}\n\nwith fast paths: {fast}\n\nwithout: {general}"
    );
}

#[test]
fn the_fast_paths_of_once_change_nothing_for_random_requests() {
    let server = RedisServer::start();
    let sides = [true, false].map(|has_fast_paths| Side::new(&server, has_fast_paths));
    let config = Config {
        failure_persistence: None,
        max_shrink_iters: 200,
        ..Config::with_cases(u32::try_from(timing::times(400, 10_000)).unwrap())
    };
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    // Each step has a random time, so the clock often goes back behind the counter.
    let runs = prop::collection::vec((steps(), 0..2_000_000_u64), 2..14);
    let compared = TestRunner::new_with_rng(config, seeded).run(&runs, |steps| {
        sides.iter().for_each(Side::clear);
        let start = sides[0].raw.time().as_secs() * 1_000_000;
        for (step, offset) in steps {
            compare(&sides, &step, start + offset);
        }
        Ok(())
    });
    compared.unwrap();
    let [acquires, releases] = sides[0].fast_returns();
    eprintln!("on a fast path: {acquires} acquire requests, {releases} releases");
    assert!(acquires >= 100 && releases >= 20);
}

#[test]
fn the_fast_paths_of_once_change_nothing_whichever_keys_are_missing() {
    let server = RedisServer::start();
    let sides = [true, false].map(|has_fast_paths| Side::new(&server, has_fast_paths));
    let acquire = |ticket| Step::Acquire {
        ticket,
        mode: "queue",
        mark: MARK,
        millis_left: 1,
        has_waited: false,
    };
    let succeed = |ticket| Step::Release {
        ticket,
        min_hold: false,
        ending: "succeeded",
        has_result: true,
        ttl: RESULT_TTLS[0],
    };
    // Ticket 1 holds the lock, ticket 3 waits, and ticket 2 has stored a result after its lease.
    let setup = [
        acquire(2),
        Step::Lose(vec!["record"]),
        acquire(1),
        acquire(3),
        succeed(2),
    ];
    let now = sides[0].raw.time().as_secs() * 1_000_000;
    for side in &sides {
        for step in &setup {
            // The counter ends up ahead of `now`.
            execute(side, step, now + 1);
        }
        side.save();
    }
    for subset in 0..1 << KEYS.len() {
        for step in [acquire(2), succeed(1)] {
            sides.iter().for_each(|side| side.restore(subset));
            compare(&sides, &step, now);
        }
    }
    // The fast acquire depends on six of the nine keys, and the fast release on four.
    assert_eq!(
        sides[0].fast_returns(),
        [1 + 8, 32],
        "the setup has one new key"
    );
}
