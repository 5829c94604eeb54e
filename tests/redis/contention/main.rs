//! The main job: four processes with 25 tasks each make 2,000 payments over 10 boletos, on one Redis.
//!
//! The same processes also answer clients that repeat their requests, with `once`.
//!
//! The register outside, which nothing disturbs, has the order in which bodies entered and left, and the balances that they
//! read, wait on for 1 to 5 ms and write back. The server's own list of commands has the order in which the calls arrived.

use std::sync::{Mutex, PoisonError};
use std::thread;

use tests::process::{Api, Holder, Instruction, Setup};
use tests::register::Register;
use tests::{RedisServer, check, history, tidy, timing, wire};

const PROCESSES: usize = 4;
const TASKS: u64 = 25;
const PAYMENTS: u64 = 20;
const BOLETOS: u64 = 10;
const ALL: usize = 2_000;

/// Lets all processes pay, and returns when they are through.
fn pay(server: &RedisServer, register: &Register, api: Api) {
    let setup = Setup::new(server, register).with_defaults();
    let mut holders: Vec<_> = (0..PROCESSES)
        .map(|_| Holder::start(env!("CARGO_BIN_EXE_holder"), &setup))
        .collect();
    let instruction = Instruction::Pay {
        tasks: TASKS,
        payments: PAYMENTS,
        boletos: BOLETOS,
        api,
    };
    for holder in &mut holders {
        holder.send(&instruction);
    }
    thread::scope(|scope| {
        for mut holder in holders {
            scope.spawn(move || {
                assert_eq!(holder.paid(), Vec::<String>::new());
                holder.quit();
            });
        }
    });
}

#[tokio::test]
async fn two_thousand_payments_one_at_a_time_in_the_order_of_arrival() {
    let (server, register) = (RedisServer::start(), Register::start());
    let monitor = server.monitor();
    let start = monitor.mark();
    pay(&server, &register, Api::Queue);
    let arrivals = wire::arrivals(&monitor.since(start));
    let events = register.events();

    check::assert_exclusive(&events);
    let keys = history::keys(&events);
    assert_eq!(keys.len(), 10);
    assert_eq!(
        keys.iter()
            .map(|key| history::entries(&events, key).len())
            .sum::<usize>(),
        ALL
    );
    assert_eq!(check::lost_updates(&events, |key| register.balance(key)), 0);
    assert_eq!(arrivals.len(), ALL);
    check::assert_none(
        "entered out of turn",
        &check::out_of_turn(&arrivals, &events),
    );
    tidy::end(&server, "boleto:", timing::lease(), 0).await;
}

/// The control run: the same work without the attribute goes wrong, so the run above could have seen it.
#[tokio::test]
async fn without_the_attribute_payments_overlap_and_get_lost() {
    let (server, register) = (RedisServer::start(), Register::start());
    pay(&server, &register, Api::Unlocked);
    let events = register.events();
    let (overlaps, lost) = (
        check::overlaps(&events).len(),
        check::lost_updates(&events, |key| register.balance(key)),
    );
    assert_eq!(check::nonsense(&events), Vec::<String>::new());
    assert!(overlaps > 100, "{overlaps} overlaps");
    assert!(lost > 100, "{lost} lost updates");
}

/// 2,000 calls within two seconds take all of a small machine, so only one test makes them at a time.
static BURST: Mutex<()> = Mutex::new(());

/// Four processes answer 20 requests for each of 100 boletos. Returns the numbers of the receipts in all answers, by boleto.
fn charge(
    server: &RedisServer,
    register: &Register,
    once: bool,
    keyed: bool,
    killed: usize,
) -> Vec<Vec<u64>> {
    let _alone = BURST.lock().unwrap_or_else(PoisonError::into_inner);
    let mut setup = Setup::new(server, register).with_defaults();
    if killed > 0 {
        // the others wait for the lease of a dead process
        setup = setup.lease(timing::crash_lease());
    }
    let start = || {
        let mut holder = Holder::start(env!("CARGO_BIN_EXE_holder"), &setup);
        let (boletos, requests) = (CHARGED, 5);
        holder.send(&Instruction::Charge {
            boletos,
            requests,
            once,
            keyed,
        });
        holder
    };
    let mut holders: Vec<_> = (0..PROCESSES).map(|_| start()).collect();
    for place in (0..PROCESSES).cycle().take(killed) {
        thread::sleep(timing::millis(rand::random_range(50..300)));
        let holder = holders.get_mut(place).expect("there are as many");
        holder.process().kill();
        *holder = start();
    }
    let mut receipts: Vec<_> = (0..CHARGED).map(|_| Vec::new()).collect();
    for mut holder in holders {
        for (all, more) in receipts.iter_mut().zip(holder.charged()) {
            all.extend(more);
        }
        holder.quit();
    }
    receipts
}

const CHARGED: u64 = 100;

/// Each client repeats its request 20 times. The bank sees one, and all answers are equal.
#[test]
fn repeated_requests_are_charged_once() {
    let (server, register) = (RedisServer::start(), Register::start());
    let receipts = charge(&server, &register, true, false, 0);
    assert_eq!(register.charges().len(), 100);
    for answers in receipts {
        assert_eq!(answers.len(), 20);
        assert!(
            answers.iter().all(|answer| *answer == answers[0]),
            "{answers:?}"
        );
    }
}

/// The control run: a lock alone keeps the requests apart, and the bank sees all of them.
#[test]
fn without_once_all_requests_are_charged() {
    let (server, register) = (RedisServer::start(), Register::start());
    charge(&server, &register, false, false, 0);
    assert_eq!(register.charges().len(), 2_000);
}

/// Only a process that dies between the charge and the release leaves a charge without a result. The next one charges again.
#[test]
fn only_a_dead_process_leaves_a_second_charge() {
    let (server, register) = (RedisServer::start(), Register::start());
    let receipts = charge(&server, &register, true, false, 12);
    let charges = register.charges();
    for (boleto, answers) in receipts.iter().enumerate() {
        let of = |(charged, _): &&(u64, u32)| *charged == boleto as u64;
        let mut charged: Vec<_> = charges
            .iter()
            .filter(of)
            .map(|(_, process)| *process)
            .collect();
        let last = charged.pop().expect("somebody has charged it");
        assert!(
            !charged.contains(&last),
            "one process charged twice: {charged:?} {last}"
        );
        assert!(
            answers.iter().all(|answer| *answer == answers[0]),
            "{answers:?}"
        );
    }
}

/// The bank has idempotency keys of its own. With the same key for each try, it never charges twice, even if a process dies.
#[test]
fn with_a_key_for_the_bank_there_is_no_second_charge() {
    let (server, register) = (RedisServer::start(), Register::start());
    charge(&server, &register, true, true, 12);
    assert_eq!(register.charges().len(), 100);
}
