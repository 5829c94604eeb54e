//! One run: servers, workers, faults, and the end.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tests::chaos::evidence::{Evidence, Fault, Run};
use tests::chaos::judge::{Verdict, judge};
use tests::chaos::plan::{Kind, OF_PACKETS, QUIET_FROM};
use tests::chaos::{nanos, now, payments, plan};
use tests::fault::Firewall;
use tests::register::Register;
use tests::server::Passwords;
use tests::{RedisServer, tidy, timing};

use crate::arguments::Arguments;
use crate::nemesis::{Record, Worker, disturb, lane, partition};
use crate::observer::Observer;
use crate::worker::Setup;
use crate::{rotation, stage};

const TASKS: u64 = 3;
/// For how long a short run goes on at most, without faults, while it is inconclusive.
const OVERTIME: Duration = Duration::from_secs(60);

pub(crate) fn run(arguments: &Arguments) {
    let Arguments {
        time, seed, folder, ..
    } = arguments;
    let write = |name: &str, text: String| {
        std::fs::write(folder.join(name), text).expect("the run's folder is writable");
    };
    let plan = if arguments.mild {
        plan::plan_mild
    } else {
        plan::plan
    };
    let (of_workers, of_servers) = plan(
        arguments.topology,
        *seed,
        *time,
        arguments.workers,
        &arguments.only,
    );
    let mut planned: Vec<_> = of_workers.iter().chain(&of_servers).collect();
    planned.sort_by_key(|planned| planned.at);
    let lines: Vec<_> = planned.iter().map(|planned| planned.line()).collect();
    // the file must exist even if no worker dies
    write("deaths.txt", String::new());
    write("skipped.txt", String::new());
    write("plan.txt", lines.join("\n") + "\n");
    crate::complain(&format!(
        "seed {seed}: {} faults planned, see {}",
        lines.len(),
        folder.join("plan.txt").display()
    ));

    let passwords = &Passwords::create(folder);
    let mut stage = stage::start(arguments.topology, &passwords.settings().durable());
    let firewall = Firewall::of_own_network();
    let register = Register::start();
    let record = Arc::new(Record::create(&folder.join("faults.txt")));
    let observer = Observer::start(&*stage, folder, Arc::clone(&record));
    let setup = Setup {
        url: String::new(),
        register: register.url(),
        journal: folder.clone(),
        process: String::new(),
        seed: *seed,
        tasks: TASKS,
        locked: arguments.locked,
        mild: arguments.mild,
    };
    let mut run = Run {
        topology: arguments.topology,
        seed: *seed,
        only: arguments.only.clone(),
        seconds: time.as_secs(),
        workers: arguments.workers,
        locked: arguments.locked,
        mild: arguments.mild,
        heartbeat: nanos(timing::heartbeat()),
        moment: nanos(timing::moment()),
        start: now(),
        healed: 0,
        stopped: 0,
    };
    let mut workers: Vec<_> = (0..arguments.workers)
        .map(|number| Worker::start(number, &*stage, setup.clone(), folder))
        .collect();
    let start = Instant::now();
    std::thread::scope(|scope| {
        // the control run fails without faults
        if !arguments.locked {
            return;
        }
        // a short run has each kind of fault once, and is as long as that takes
        let times = (
            start,
            start + time.mul_f64(QUIET_FROM).max(timing::millis(60_000)),
        );
        let (record, of_servers, stage) = (&*record, &of_servers, &mut stage);
        scope.spawn(move || {
            lane(of_servers, times, record, |planned| {
                Some(if planned.kind == Kind::PasswordRotated {
                    rotation::rotate(passwords, &**stage, planned)
                } else {
                    stage.disturb(planned)
                })
            })
        });
        lane(&of_workers, times, record, |planned| {
            let worker = planned.worker.and_then(|number| workers.get_mut(number));
            let worker = worker.expect("planned for a worker that is there");
            if arguments.mild {
                worker.wait_for_a_start();
            }
            if OF_PACKETS.contains(&planned.kind) {
                partition(worker, firewall.as_ref(), planned)
            } else {
                disturb(worker, planned)
            }
        });
    });
    run.healed = now();
    let left = (start + *time).saturating_duration_since(Instant::now());
    timing::block(left * 3 / 5);
    // one worker never gets handoff messages, and relies on heartbeats
    let deaf = now();
    if arguments.locked {
        workers.iter().for_each(Worker::deafen);
    }
    timing::block(left * 2 / 5);
    let write_down = |run: &Run, outcome: &[String]| {
        let lines = |lines: &[String]| lines.iter().flat_map(|line| [line, "\n"]).collect();
        write("run.txt", run.text());
        write("outcome.txt", lines(outcome));
        write("store.txt", lines(&register.store_log()));
        stage.write_order(folder);
    };
    let planned_end = Instant::now();
    while !run.is_long() && planned_end.elapsed() < OVERTIME {
        write_down(&run, &[]);
        if has_enough(folder) {
            break;
        }
        timing::block(Duration::from_secs(2));
    }
    run.stopped = now();
    let mut outcome: Vec<String> = workers
        .iter_mut()
        .filter_map(|worker| worker.end(timing::timeout()))
        .collect();
    observer.end();
    for number in 0..arguments.workers {
        record.write(&Fault {
            from: deaf,
            to: now(),
            kind: Kind::AnnouncementsLost,
            worker: Some(number),
        });
    }
    outcome.extend(stage.masters().flat_map(left_behind));
    outcome.extend(stage.end());
    write_down(&run, &outcome);
}

/// Whether a run that still goes on is conclusive, with some cases to spare: a stall that is under way may yet excuse the latest. The
/// control run is conclusive when it has lost an update.
fn has_enough(folder: &Path) -> bool {
    let is_enough =
        |verdict: &Verdict| verdict.unexcused >= verdict.least + verdict.least.div_ceil(2);
    // a line may be half written
    Evidence::read(folder).is_ok_and(|evidence| match evidence.run.locked {
        true => judge(&evidence).iter().all(is_enough),
        false => has_lost_updates(&judge(&evidence)),
    })
}

pub(crate) fn has_lost_updates(verdicts: &[Verdict]) -> bool {
    (verdicts.iter()).any(|verdict| verdict.promise.starts_with("R2") && !verdict.wrong.is_empty())
}

/// Keys that are on the server for longer than allowed.
fn left_behind(server: &RedisServer) -> Vec<String> {
    let raw = server.raw();
    // the longest lease of a worker, because one may have died
    let limit = timing::millis(2_000).max(timing::presence() * 2) + timing::millis(1_000);
    let start = Instant::now();
    // results and marks stay on purpose, and labels as long as their marks
    let of_once = |key: &String| match key.strip_suffix(":f") {
        Some(queue) => raw.has(&format!("{queue}:m")),
        None => key.contains(payments::KEYS) && [":d", ":m"].iter().any(|end| key.ends_with(end)),
    };
    let locks = || {
        tidy::left_behind(&raw)
            .into_iter()
            .filter(|key| !of_once(key))
            .collect::<Vec<_>>()
    };
    let mut left = locks();
    while !left.is_empty() && start.elapsed() < limit {
        timing::block(Duration::from_millis(5));
        left = locks();
    }
    let mut wrong: Vec<_> = left
        .iter()
        .map(|key| format!("left behind: {key}"))
        .collect();
    for key in raw
        .keys("lib_*")
        .into_iter()
        .filter(|key| !tidy::is_marker(key))
    {
        let left: i64 = raw.run(&["PTTL", &key]);
        if left == -1 || left > 3_601_000 {
            wrong.push(format!("stays too long: {key}"));
        }
    }
    wrong
}
