//! An excuse is as long as its cause: each test has a stall that is just long enough, and one that is not.

use super::*;

/// Stalls of a server: for each, how many milliseconds before `end` it began, and its length.
fn stalls_before(end: u64, stalls: &[(u64, u64)]) -> Vec<Stall> {
    let stall = |(before, length): &(u64, u64)| Stall {
        worker: None,
        from: end - before * MILLI,
        to: end - (before - length) * MILLI,
    };
    stalls.iter().map(stall).collect()
}

fn verdict(evidence: &Evidence, rule: &str) -> Verdict {
    let mut verdicts = judge(evidence).into_iter();
    (verdicts.find(|verdict| verdict.promise.starts_with(rule))).unwrap()
}

/// The lease is 600 ms, and the timeout of a request 200 ms.
#[test]
fn stalls_excuse_a_failed_call_only_if_they_fill_half_of_the_time_that_ran_out() {
    for (how, stalls, excused) in [
        ("Lost", &[(100, 60)][..], false),
        ("Lost", &[(400, 299)], false),
        ("Lost", &[(400, 300)], true),
        ("Lost", &[(500, 100), (300, 100), (100, 100)], true),
        // two servers saw the same stall
        ("Lost", &[(400, 200), (390, 200)], false),
        // the lease was renewed after it
        ("Lost", &[(2_000, 1_000)], false),
        ("Backend", &[(100, 60)], false),
        ("Backend", &[(900, 60), (500, 60), (100, 60)], false),
        ("Backend", &[(200, 60), (100, 60)], true),
    ] {
        let mut evidence = history(&[(1, 3_000, 5)]);
        let left = evidence.calls[0].left.as_mut().unwrap();
        left.1 = how.to_owned();
        evidence.stalls = stalls_before(left.0, stalls);
        let verdict = verdict(&evidence, "R5b");
        let counts = (verdict.excused.get(&Excuse::Stall), verdict.wrong.len());
        assert_eq!(
            counts,
            if excused { (Some(&1), 0) } else { (None, 1) },
            "{how}: {stalls:?}"
        );
    }
}

/// The lease is 600 ms, and a waiter's presence 480 ms.
#[test]
fn stalls_must_fill_half_of_the_whole_lease_even_right_after_a_handoff() {
    for (length, expected) in [(299, &["R5"][..]), (300, &[])] {
        let mut evidence = history(&[(1, 400, 5)]);
        let left = evidence.calls[0].left.as_mut().unwrap();
        left.1 = "Lost".to_owned();
        evidence.stalls = stalls_before(left.0, &[(350, length)]);
        assert_eq!(found(&evidence), expected, "{length}");
    }
}

/// The lease is 600 ms, and a fault's effects may last for a second.
#[test]
fn a_fault_excuses_no_loss_of_a_lock_that_was_renewed_after_it() {
    for (before, expected) in [(1_500, &[][..]), (1_700, &["R5"])] {
        let mut evidence = history(&[(1, 3_000, 5)]);
        let left = evidence.calls[0].left.as_mut().unwrap();
        left.1 = "Lost".to_owned();
        let end = left.0 - before * MILLI;
        (evidence.faults).push(fault(Kind::ServerPaused, None, end - MILLI, end));
        assert_eq!(found(&evidence), expected, "{before}");
    }
}

/// The first function begins 8 s after the fault.
#[test]
fn a_recovery_may_be_as_much_later_as_a_server_stood_still() {
    for (worker, length, excused) in [
        (None, 2_000, true),
        (None, 1_999, false),
        (Some(1), 2_000, false),
    ] {
        let mut evidence = history(&[(1, 5, 5)]);
        let begin = body(&mut evidence, 0).begin;
        evidence.run.only = vec![Kind::Cut];
        (evidence.faults).push(fault(Kind::Cut, Some(1), 0, begin - 8 * SECOND));
        evidence.stalls = stalls_before(begin, &[(5_000, length)]);
        evidence.stalls[0].worker = worker;
        let verdict = verdict(&evidence, "R9");
        assert_eq!(
            (verdict.excuses(), verdict.wrong.is_empty()),
            (excused.into(), excused),
            "{worker:?}, {length}"
        );
    }
}

/// A waiter keeps its place for 480 ms.
#[test]
fn stalls_excuse_a_broken_order_only_if_they_fill_half_of_a_presence() {
    let mut evidence = history(&[(1, 3_000, 5), (1, 5, 5), (1, 5, 5)]);
    evidence.arrivals[2].0 = evidence.arrivals[1].0;
    evidence.arrivals.swap(1, 2);
    let overtaken = body(&mut evidence, 1).begin;
    for (stalls, expected) in [
        (&[(100, 60)][..], &["R4"][..]),
        (&[(2_500, 200), (1_500, 200), (500, 200)], &["R4"]),
        (&[(1_500, 120), (1_300, 120)], &[]),
    ] {
        evidence.stalls = stalls_before(overtaken, stalls);
        assert_eq!(found(&evidence), expected, "{stalls:?}");
    }
}

#[test]
fn a_short_overlap_in_a_last_poll_needs_a_thread_that_stood_still() {
    let mut evidence = history(&[(1, 5, 5), (1, 50, 5)]);
    let end = body(&mut evidence, 1).begin + 10 * MILLI;
    body(&mut evidence, 0).last_sign = end;
    assert_eq!(found(&evidence), ["R1"]);
    body(&mut evidence, 0).stood_until = end;
    let excused = verdict(&evidence, "R1").excused;
    assert_eq!(excused, [(Excuse::PausedPoll, 1)].into());
}

/// The first function is polled again 100 ms after the second has begun.
#[test]
fn only_one_late_poll_after_a_pause_may_overlap_the_next_holder() {
    type Change = fn(&mut Evidence, u64);
    let cases: [(&str, Change, &[&str]); 8] = [
        ("the documented pause", |_, _| {}, &[]),
        ("no stall", |run, _| run.stalls.clear(), &["R1"]),
        (
            "three polls after the pause",
            |run, _| {
                let old = body(run, 0);
                let (at, late, lead) = old.late[0];
                let earlier = |micros: u64| (at - micros * 1_000, late - micros, lead - micros);
                old.late = vec![earlier(200), earlier(100), earlier(0)];
            },
            &["R1"],
        ),
        (
            "the next holder starts before the deadline",
            |run, _| body(run, 0).late[0].1 = 50_000,
            &["R1"],
        ),
        (
            "a poll in time after the next holder has started",
            |run, entered| body(run, 0).timely_poll = entered + MILLI,
            &["R1"],
        ),
        (
            "the late poll isn't the last",
            |run, _| body(run, 0).last_poll += 1,
            &["R1"],
        ),
        (
            "the task's poll began after the deadline",
            |run, _| body(run, 0).late[0].2 = 10,
            &["R1", "R7"],
        ),
        (
            "the late function has the newer token",
            |run, _| body(run, 0).token += 2,
            &["R1", "R3"],
        ),
    ];
    for (case, change, expected) in cases {
        let mut evidence = history(&[(1, 300, 10), (1, 300, 10)]);
        let entered = body(&mut evidence, 1).begin;
        let old = body(&mut evidence, 0);
        let paused = old.last_poll;
        let deadline = entered - MILLI;
        let at = entered + 100 * MILLI;
        old.late = vec![(at, (at - deadline) / 1_000, (at - paused) / 1_000)];
        old.last_poll = at;
        old.last_sign = at;
        evidence.stalls.push(Stall {
            worker: Some(0),
            from: paused,
            to: at,
        });
        change(&mut evidence, entered);
        assert_eq!(found(&evidence), expected, "{case}");
    }
}

#[test]
fn a_run_is_inconclusive_if_stalls_would_have_excused_nearly_everything() {
    let inconclusive = |evidence: &Evidence| -> Vec<_> {
        let verdicts = judge(evidence).into_iter().filter(Verdict::is_inconclusive);
        (verdicts.map(|verdict| verdict.promise.split(' ').next().unwrap())).collect()
    };
    let mut evidence = history(&[(1, 100, 5); 60]);
    evidence.grants = vec![(SECOND, "chaos:1".to_owned(), 77); 20];
    assert_eq!(inconclusive(&evidence), [""; 0]);
    evidence.stalls = stalls_before(16 * SECOND, &[(7_000, 7_000)]);
    assert_eq!(found(&evidence), [""; 0]);
    assert_eq!(inconclusive(&evidence), ["R4", "R5b"]);
    let page = crate::chaos::report::page(&evidence, &judge(&evidence));
    assert_eq!(page.matches("inconclusive").count(), 2, "{page}");
    evidence.stalls.clear();
    evidence.run.seconds = 600;
    let all = ["R1", "R2", "R3", "R4", "R4b", "R5", "R5b", "R6", "R7"];
    assert_eq!(inconclusive(&evidence), all, "a long run needs more");
}

/// The fault ended 1.2 s before the call, which is 200 ms more than it takes to connect.
#[test]
fn a_process_may_reconnect_as_much_later_as_the_machine_delayed_it() {
    for (stall, starved, rejects, excused) in [
        (40, 200, true, true),
        (40, 199, true, false),
        (0, 500, true, false),
        (40, 500, false, false),
    ] {
        let mut evidence = history(&[(1, 5, 5)]);
        let call = &mut evidence.calls[0];
        call.options.queues = !rejects;
        call.left.as_mut().unwrap().1 = "Backend".to_owned();
        let want = call.want;
        evidence
            .faults
            .push(fault(Kind::ServerPaused, None, 0, want - 1_200 * MILLI));
        evidence.stalls = stalls_before(want, &[(500, stall)]);
        evidence.starved = stalls_before(want, &[(500, starved)]);
        let wrong = verdict(&evidence, "R5b").wrong;
        assert_eq!(wrong.is_empty(), excused, "{stall}, {starved}, {rejects}");
    }
}

/// A presence is 480 ms, of which the last 120 grow to five round trips. The grant is 880 ms late.
#[test]
fn a_slow_reply_before_a_death_lengthens_the_presence_by_five_round_trips() {
    for (before, length, expected) in [
        (1_000, 200, &[][..]),
        (1_000, 199, &["R4"]),
        (3_300, 200, &["R4"]),
    ] {
        let mut evidence = history(&[(1, 5, 5)]);
        evidence.deaths = vec![(5 * SECOND, 77)];
        evidence.grants = vec![(6_460 * MILLI, "chaos:1".to_owned(), 77)];
        evidence.stalls = stalls_before(5 * SECOND, &[(before, length)]);
        assert_eq!(found(&evidence), expected, "{before}, {length}");
    }
}
