//! Measures what renewing many locks costs their holder and the server's other clients.

mod bare;
mod bystander;
mod held;
mod ours;

use tests::RedisServer;

use crate::bench::Bench;
use crate::driver::Driver;
use crate::field::number;
use crate::report::Goal;
use crate::statistics::median;
use crate::work::{Answer, count};
use bystander::Bystander;

/// Runs in the child process that holds the locks.
pub(crate) fn hold(arguments: &[String]) {
    let [who, count, lease, address] = arguments else {
        panic!(
            "the arguments are ours or bare, a number of locks, the lease in milliseconds, and the server"
        );
    };
    let count = count.parse().expect("a number of locks");
    let lease = std::time::Duration::from_millis(lease.parse().expect("milliseconds"));
    if who == "ours" {
        ours::hold(count, lease, address);
    } else {
        bare::hold(count, lease, address);
    }
}

pub(crate) fn run(bench: &mut Bench, locks: usize) {
    let rounds = if bench.quick { 1 } else { bench.windows(5) };
    let windows: Vec<_> = (0..rounds).map(|_| window(bench, locks)).collect();
    rows(bench, locks, &windows);
}

/// Skipped in a quick run.
pub(crate) fn run_100k(bench: &mut Bench) {
    if !bench.quick {
        run(bench, 100_000);
    }
}

/// One round of one number of locks.
struct Window {
    alone: f64,
    ours: (Answer, f64),
    bare: (Answer, f64),
}

fn window(bench: &Bench, locks: usize) -> Window {
    let server = RedisServer::start();
    let has_short_lease = bench.quick || bench.short;
    let bystander = Bystander::new(&server.address(), has_short_lease);
    let alone = bystander.p99();
    let of = |who: &str| {
        let lease = if has_short_lease { 6_000 } else { 30_000 };
        let (locks, lease) = (locks.to_string(), lease.to_string());
        let arguments = ["hold", who, &locks, &lease, &server.address()];
        let mut holder = Driver::ourselves(&arguments);
        let mut answer = holder.answer();
        let busy = holder.busy();
        let loaded = bystander.p99();
        let used = (holder.busy() - busy).as_secs_f64();
        holder.send_line("end");
        answer.numbers.extend(holder.answer().numbers);
        answer.numbers.insert("cpu".to_owned(), used);
        drop(holder);
        server.raw().run::<()>(&["FLUSHALL"]);
        (answer, loaded)
    };
    Window {
        alone,
        ours: of("ours"),
        bare: of("bare"),
    }
}

fn rows(bench: &mut Bench, locks: usize, windows: &[Window]) {
    let of = |figure: &dyn Fn(&Window) -> f64| median(windows.iter().map(figure).collect());
    let name = |what: &str| format!("{locks} locks held, {what}");
    for (who, part) in [
        ("guard", ours as fn(&Window) -> &(Answer, f64)),
        ("bare renewals", bare),
    ] {
        let goal = |goal| (who == "guard").then_some(goal);
        let get = |figure: &'static str| of(&|window| number(figure)(&part(window).0));
        let detail = format!(
            "{:.0} threads, {:.0} tasks on the caller's runtime",
            get("threads"),
            get("tasks")
        );
        // with only a thousand locks, the connection's buffers are a noticeable part of the memory
        let (aim, gate) = if locks < 100_000 {
            (1.1, 1.35)
        } else {
            (1.0, 1.15)
        };
        let limit = (locks > 1_000)
            .then(|| goal(Goal::at_most(aim, gate)))
            .flatten();
        let memory = get("memory") / 1_024.0;
        bench
            .report
            .row(&name("memory each"), who, memory, "KiB", detail, limit);
        let detail = format!(
            "p99 {:.3} s, {:.0} renewals",
            get("late p99"),
            get("renewals")
        );
        let latest = get("latest");
        bench.report.row(
            &name("latest renewal"),
            who,
            latest,
            "s late",
            detail,
            goal(Goal::without_gate(1.0)),
        );
        let ratio = of(&|window| part(window).1 / window.alone);
        let detail = format!(
            "{:.0} us; alone {:.0} us",
            of(&|window| part(window).1),
            of(&|window| window.alone)
        );
        bench.report.row(
            &name("a bystander's p99"),
            who,
            ratio,
            "x alone",
            detail,
            goal(Goal::cost(2.0, 2.3)),
        );
    }
    let ratio = of(&|window| window.ours.1 / window.bare.1);
    let (what, goal) = (
        name("a bystander's p99, against bare renewals"),
        Goal::cost(1.1, 1.08),
    );
    (bench.report).row(&what, "guard", ratio, "x", String::new(), Some(goal));
    let cpu = |part: fn(&Window) -> &(Answer, f64)| of(&|window| number("cpu")(&part(window).0));
    // each was renewed twice
    let each = |seconds: f64| seconds * 1e6 / count(locks) / 2.0;
    let detail = format!("bare renewals {:.1} us", each(cpu(bare)));
    // the cost of a few locks is too small to measure
    let goal = (locks >= 10_000).then_some(Goal::without_gate(5.0));
    let time = each(cpu(ours));
    (bench.report).row(
        &name("client time a renewal"),
        "guard",
        time,
        "us",
        detail,
        goal,
    );
}

fn ours(window: &Window) -> &(Answer, f64) {
    &window.ours
}

fn bare(window: &Window) -> &(Answer, f64) {
    &window.bare
}
