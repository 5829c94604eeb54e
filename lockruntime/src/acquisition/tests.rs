//! Tests of single sequences. `watchdog::simulation` tests random ones.

use std::sync::atomic::{AtomicUsize, Ordering as Atomic};
use std::task::Poll;

use super::*;
use crate::backend::{
    AcquireReply, Acquired, BackendErrorKind, Handoff, Holder, Released, Renewed, Withdrawn,
};
use crate::key::LockKey;
use crate::options::{OnLost, Sharing};
use crate::stored::{OnceCall, OnceOptions};
use crate::token::ProcessId;

fn at(ms: u64) -> Moment {
    Moment::ZERO + self::ms(1_000 + ms)
}

fn ms(time: u64) -> Duration {
    Duration::from_millis(time)
}

pub(crate) fn spec(mode: Mode, wait: Option<u64>) -> CallSpec {
    CallSpec {
        key: LockKey::from_text("k", 512).unwrap(),
        template: "k",
        record: "lib_lock:app:prod:k".into(),
        holder: Holder::default(),
        mode,
        sharing: Sharing::Alone,
        lease: ms(30_000),
        watchdog: true,
        stoppable: true,
        reentrant: None,
        inner: false,
        marks: false,
        has_own_log: false,
        on_mark: None,
        is_transaction: false,
        find_commit: None,
        stuck_after: None,
        on_lost: OnLost::Cancel,
        wait: wait.map(ms),
        max_waiters: None,
        max_hold: None,
        min_hold: Duration::ZERO,
        once: None,
    }
}

fn acquisition(spec: CallSpec) -> Arc<Acquisition> {
    let ticket = OwnerToken::new(ProcessId::random());
    Arc::new(Acquisition::new(spec, ticket, at(0), None, Arc::default()))
}

/// A call in queue mode, before its first step.
pub(crate) fn new_call() -> Arc<Acquisition> {
    acquisition(spec(Mode::Queue, None))
}

/// Steps without a manager, whose effects the test performs.
impl Acquisition {
    pub(crate) fn step(&self, input: Input, now: Moment, timing: &Timing) -> Effects {
        self.step_with((now, timing), |step| step.take(input)).1
    }

    pub(crate) fn step_with<T>(
        &self,
        times: (Moment, &Timing),
        change: impl FnOnce(&mut Step<'_>) -> T,
    ) -> (T, Effects) {
        let mut effects = Effects::default();
        let output = self.lock_step(times, &mut effects, |mut step| {
            let output = change(&mut step);
            step.end();
            output
        });
        (output, effects)
    }
}

/// One acquisition without a storage. The test sends the replies.
struct Bench {
    acquisition: Arc<Acquisition>,
    timer: Option<Moment>,
    queue: Option<QueueChange>,
    done: bool,
    may_stay_queued: bool,
    was_lost: bool,
    backend_failures: usize,
    withdrawals: usize,
    timing: Timing,
}

impl Bench {
    /// The first request was sent at 0.
    fn new(spec: CallSpec) -> Self {
        let (bench, first) = Self::begin(spec, Input::Started { last: None });
        assert_eq!(first, Some(Request::Acquire));
        bench
    }

    /// Takes the first step at 0.
    fn begin(spec: CallSpec, input: Input) -> (Self, Option<Request>) {
        let mut bench = Self {
            acquisition: acquisition(spec),
            timer: None,
            queue: None,
            done: false,
            may_stay_queued: false,
            was_lost: false,
            backend_failures: 0,
            withdrawals: 0,
            timing: Timing::default(),
        };
        let request = bench.step(input, 0);
        (bench, request)
    }

    fn queue() -> Self {
        Self::new(spec(Mode::Queue, None))
    }

    /// Holds the lock since 2, with token 9.
    fn held(spec: CallSpec) -> Self {
        let mut bench = Self::new(spec);
        assert_eq!(bench.reply(held(9), 0, 1), None);
        assert!(matches!(bench.poll(2), Poll::Ready(AcquirePoll::Held(_))));
        assert_eq!(bench.step(Input::WorkStarts, 2), None);
        bench
    }

    fn perform(&mut self, effects: Effects) -> Option<Request> {
        self.timer = effects.timer.or(self.timer.take());
        self.queue = effects.queue.or(self.queue);
        self.done |= effects.done;
        self.may_stay_queued |= effects.may_stay_queued;
        self.was_lost |= effects.was_lost;
        if let Some(effects::PendingEvent::BackendFailure(_)) = effects.event {
            self.backend_failures += 1;
        }
        if let Some(effects::PendingEvent::Withdrawn) = effects.event {
            self.withdrawals += 1;
        }
        if let Some(waker) = effects.wake {
            waker.wake();
        }
        effects.request
    }

    fn step(&mut self, input: Input, now: u64) -> Option<Request> {
        let effects = self.acquisition.step(input, at(now), &self.timing);
        self.perform(effects)
    }

    /// Time passes until `now`. Returns the request that is sent then.
    fn tick(&mut self, now: u64) -> Option<Request> {
        let mut request = None;
        while let Some(due) = self.timer.take_if(|due| *due <= at(now)) {
            request = request.or(self.step(Input::Timer { due }, now));
        }
        request
    }

    fn poll_with(&mut self, waker: &Waker, now: u64) -> (Poll<AcquirePoll>, Option<Request>) {
        let (turn, effects) = self
            .acquisition
            .step_with((at(now), &self.timing), |step| step.poll_acquire(waker));
        (turn, self.perform(effects))
    }

    fn poll(&mut self, now: u64) -> Poll<AcquirePoll> {
        let (turn, request) = self.poll_with(Waker::noop(), now);
        assert_eq!(request, None);
        turn
    }

    fn refusal(&mut self, now: u64) -> LockError {
        let turn = self.poll(now);
        let Poll::Ready(AcquirePoll::Refused(error)) = turn else {
            panic!("{turn:?}")
        };
        error
    }

    fn reply(&mut self, acquired: Acquired, sent: u64, now: u64) -> Option<Request> {
        self.acquire_reply(Ok(acquired), 0, sent, now)
    }

    fn no_reply(
        &mut self,
        kind: BackendErrorKind,
        last: u64,
        sent: u64,
        now: u64,
    ) -> Option<Request> {
        self.acquire_reply(Err(BackendError::new(kind, "none")), last, sent, now)
    }

    fn acquire_reply(
        &mut self,
        outcome: Result<Acquired, BackendError>,
        last: u64,
        sent: u64,
        now: u64,
    ) -> Option<Request> {
        let input = Input::AcquireReply {
            reply: AcquireReply::new(outcome, last),
            step: at(sent),
            sent: at(sent),
            backlog: Duration::ZERO,
            known: true,
        };
        self.step(input, now)
    }

    fn renewed(&mut self, reply: Renewed, sent: u64, now: u64) -> Option<Request> {
        let input = Input::RenewReply {
            reply: Ok(reply),
            sent: at(sent),
        };
        self.step(input, now)
    }

    /// The reply to a release of this manager that was sent at `sent`.
    fn handoff(&mut self, number: u64, token: u64, sent: u64, now: u64) -> Option<Request> {
        let handoff = Handoff::new(self.acquisition.ticket, number, FencingToken::new(token));
        let sent = at(sent);
        self.step(Input::Handoff { handoff, sent }, now)
    }

    fn message(&mut self, number: u64, token: u64, now: u64) -> Option<Request> {
        let handoff = Handoff::new(self.acquisition.ticket, number, FencingToken::new(token));
        self.step(Input::HandoffMessage(handoff), now)
    }

    fn leave(&mut self, now: u64) -> Option<Request> {
        let (awaited, direct) = (true, false);
        self.step(Input::Left { awaited, direct }, now)
    }

    fn released(&mut self, released: Released, now: u64) -> Option<Request> {
        self.step(Input::ReleaseReply(Ok(released)), now)
    }

    fn withdrawn(&mut self, server: u64, now: u64) -> Option<Request> {
        let withdrawn = Withdrawn::new(Released::NotHeld, server);
        self.step(Input::WithdrawReply(Ok(withdrawn)), now)
    }

    fn stops(&self, now: u64) -> Option<LossReason> {
        self.acquisition.stops(at(now))
    }
}

pub(crate) fn held(token: u64) -> Acquired {
    Acquired::Held {
        token: FencingToken::new(token),
        lease: ms(30_000),
    }
}

fn queued(number: u64) -> Acquired {
    Acquired::Queued {
        number,
        rank: 3,
        left: ms(10_000),
    }
}

fn busy(waiting: Option<u64>) -> Acquired {
    let left = Some(ms(500));
    Acquired::Busy { left, waiting }
}

fn timeout() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "none")
}

const RELEASE: Option<Request> = Some(Request::Release { keep: None });
const RENEW: Option<Request> = Some(Request::Renew {
    token: FencingToken::new(9),
    lease: Duration::from_secs(30),
});

fn keep(time: u64) -> Option<Request> {
    let keep = Some(ms(time));
    Some(Request::Release { keep })
}

#[test]
fn an_uncontended_call_is_two_requests() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    assert_eq!(bench.leave(5), RELEASE);
    assert!(!bench.done);
    assert_eq!(bench.released(Released::Free, 6), None);
    assert!(bench.done);
    assert_eq!(bench.acquisition.outcome(), Some(ReleaseOutcome::Released));
}

#[test]
fn a_ticket_that_was_released_or_refused_is_not_remembered() {
    let mut released = Bench::held(spec(Mode::Queue, None));
    released.leave(5);
    released.released(Released::Free, 6);
    let mut refused = Bench::new(spec(Mode::Reject, None));
    refused.reply(busy(None), 0, 1);
    for bench in [released, refused] {
        assert!(bench.done && !bench.may_stay_queued);
    }
}

#[test]
fn a_withdrawn_ticket_is_remembered_whether_or_not_that_was_confirmed() {
    for is_confirmed in [true, false] {
        let mut bench = Bench::queue();
        bench.reply(queued(5), 0, 1);
        assert_eq!(bench.leave(2), Some(Request::Withdraw));
        if is_confirmed {
            bench.withdrawn(1, 3);
        } else {
            bench.step(Input::WithdrawReply(Err(timeout())), 60_000);
        }
        assert!(bench.done && bench.may_stay_queued, "{is_confirmed}");
    }
}

#[test]
fn a_requeued_ticket_is_remembered_even_if_its_cleanup_stays_a_release() {
    let once = Arc::new(OnceCall::new(OnceOptions::new(ms(1_000))));
    let mut bench = Bench::new(CallSpec {
        once: Some(Arc::clone(&once)),
        ..spec(Mode::Queue, None)
    });
    bench.reply(queued(5), 0, 1);
    assert_eq!(bench.message(5, 9, 2), Some(Request::Acquire));
    bench.handoff(5, 9, 2, 3);
    assert!(matches!(bench.poll(3), Poll::Ready(AcquirePoll::Held(_))));
    bench.reply(queued(10), 2, 4);
    once.succeed(None);
    assert_eq!(bench.leave(5), RELEASE);
    bench.step(Input::ReleaseReply(Err(timeout())), 60_000);
    assert!(bench.done && bench.may_stay_queued);
}

fn held_after_handoff(spec: CallSpec) -> Bench {
    let mut bench = Bench::new(spec);
    bench.reply(queued(5), 0, 1);
    bench.handoff(5, 9, 2, 3);
    assert!(matches!(bench.poll(3), Poll::Ready(AcquirePoll::Held(_))));
    bench.step(Input::WorkStarts, 3);
    bench
}

#[test]
fn a_ticket_is_withdrawn_if_its_release_shows_that_its_handoff_was_lost() {
    for min_hold in [0, 1_000] {
        let mut bench = held_after_handoff(capped(None, min_hold));
        bench.leave(5);
        assert_eq!(
            bench.released(Released::NotHeld, 6),
            Some(Request::Withdraw)
        );
        assert_eq!(bench.acquisition.outcome(), Some(ReleaseOutcome::NotHeld));
    }
}

#[test]
fn a_lock_that_was_left_to_expire_needs_no_withdrawal() {
    let mut kept = held_after_handoff(capped(None, 1_000));
    kept.leave(5);
    kept.released(Released::Kept, 6);
    assert_eq!(kept.tick(1_003), RELEASE);
    assert_eq!(kept.released(Released::NotHeld, 1_004), None);

    let mut unrenewed = held_after_handoff(CallSpec {
        watchdog: false,
        ..spec(Mode::Queue, None)
    });
    assert_eq!(unrenewed.leave(31_000), RELEASE);
    assert_eq!(unrenewed.released(Released::NotHeld, 31_001), None);
    assert!(kept.done && unrenewed.done);
}

#[test]
fn an_exit_may_wait_for_a_release_until_it_is_confirmed_or_the_lease_ends() {
    let pending_until = |limit| ExitState {
        limit,
        is_pending: true,
        ..ExitState::DONE
    };
    let mut waiter = Bench::queue();
    waiter.reply(queued(1), 0, 1);
    assert_eq!(waiter.acquisition.exit_state(), ExitState::ACTIVE);
    waiter.leave(2);
    assert_eq!(waiter.acquisition.exit_state(), pending_until(Moment::END));
    waiter.withdrawn(1, 3);
    assert_eq!(waiter.acquisition.exit_state(), ExitState::DONE);
    assert!(!waiter.was_lost);

    let guard_at_its_limit = CallSpec {
        stoppable: false,
        ..capped(Some(3), 0)
    };
    for (spec, reply) in [
        (spec(Mode::Queue, None), Released::Free),
        (capped(None, 1_000), Released::Kept),
        (capped(Some(3), 0), Released::Free),
        (guard_at_its_limit, Released::Free),
    ] {
        let mut holder = Bench::held(spec);
        holder.tick(10);
        assert_eq!(holder.acquisition.exit_state(), ExitState::ACTIVE);
        holder.leave(10);
        assert_eq!(holder.acquisition.exit_state(), pending_until(at(29_698)));
        holder.step(Input::ReleaseReply(Err(timeout())), 11);
        assert_eq!(holder.acquisition.exit_state(), pending_until(at(29_698)));
        holder.released(reply, 12);
        assert_eq!(holder.acquisition.exit_state(), ExitState::DONE);
        assert!(!holder.was_lost);
    }
}

#[test]
fn an_exit_does_not_wait_for_a_release_that_was_refused_for_good() {
    let mut holder = Bench::held(spec(Mode::Queue, None));
    holder.leave(10);
    let error = BackendError::new(BackendErrorKind::Permission, "NOPERM");
    holder.step(Input::ReleaseReply(Err(error)), 11);
    assert!(!holder.acquisition.exit_state().is_pending);
}

#[test]
fn an_exit_learns_of_each_way_to_lose_a_lock() {
    let mut taken = Bench::held(spec(Mode::Queue, None));
    taken.tick(10_000);
    taken.renewed(Renewed::Lost, 10_000, 10_001);
    taken.leave(10_002);
    assert_eq!(taken.acquisition.exit_state().limit, Moment::ZERO);

    let mut paused = Bench::held(spec(Mode::Queue, None));
    paused.leave(31_000);

    let mut unrenewed = Bench::held(CallSpec {
        watchdog: false,
        ..spec(Mode::Queue, None)
    });
    unrenewed.leave(31_000);

    let mut unnoticed = Bench::held(spec(Mode::Queue, None));
    unnoticed.leave(10);
    assert!(!unnoticed.was_lost);
    unnoticed.released(Released::NotHeld, 11);
    for (case, bench) in [taken, paused, unrenewed, unnoticed].iter().enumerate() {
        assert!(bench.was_lost, "{case}");
    }
}

#[test]
fn the_lock_lasts_until_its_deadline_and_renewals_move_it() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    assert!(bench.acquisition.is_held(at(29_697)) && !bench.acquisition.is_held(at(29_698)));
    assert_eq!(bench.tick(10_000), RENEW);
    assert_eq!(bench.renewed(Renewed::Renewed, 10_000, 10_001), None);
    assert!(bench.acquisition.is_held(at(39_697)) && !bench.acquisition.is_held(at(39_698)));
    assert_eq!(
        bench.reply(held(9), 0, 10_002),
        None,
        "an old reply changes nothing"
    );
    assert!(bench.acquisition.is_held(at(39_697)));
}

/// Three renewals have been sent, at 10, 12 and 14 s. Only the last hasn't timed out.
fn with_late_renewals() -> Bench {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    for sent in [10_000, 12_000] {
        assert_eq!(bench.tick(sent), RENEW);
        let failed = Input::RenewReply {
            reply: Err(timeout()),
            sent: at(sent),
        };
        bench.step(failed, sent + 1_000);
    }
    assert_eq!(bench.tick(14_000), RENEW);
    bench
}

#[test]
fn a_late_renewal_counts_however_often_it_was_repeated() {
    let mut bench = with_late_renewals();
    bench.renewed(Renewed::Renewed, 10_000, 14_500);
    assert_eq!(bench.acquisition.deadline(), at(39_698));
}

#[test]
fn no_reply_counts_for_a_renewal_from_before_a_reconnect() {
    let mut bench = with_late_renewals();
    assert_eq!(bench.step(Input::Reconnected, 14_100), RENEW);
    for reply in [Renewed::Renewed, Renewed::Lost] {
        for sent in [10_000, 12_000, 14_000] {
            bench.renewed(reply, sent, 14_200);
            assert_eq!(bench.acquisition.deadline(), at(29_698), "{reply:?}");
        }
    }
    bench.renewed(Renewed::Renewed, 14_100, 14_300);
    assert_eq!(bench.acquisition.deadline(), at(43_798));
}

#[test]
fn a_late_renewal_does_not_revive_a_lost_lock() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    assert_eq!(bench.tick(10_000), RENEW);
    assert_eq!(bench.tick(29_700), None);
    assert_eq!(bench.stops(29_700), Some(LossReason::LeaseOver));
    bench.renewed(Renewed::Renewed, 10_000, 29_701);
    assert!(!bench.acquisition.is_held(at(29_701)));
    assert_eq!(bench.leave(29_800), Some(Request::Withdraw));
}

/// Invariant 4.
#[test]
fn a_lock_that_nobody_takes_is_released_and_its_ticket_is_finished() {
    let mut bench = Bench::queue();
    bench.reply(queued(5), 0, 1);
    assert_eq!(bench.handoff(5, 6, 0, 10), None);
    assert_eq!(bench.timer, Some(at(2_010)), "the claim timeout");
    assert_eq!(bench.tick(2_010), RELEASE);
    assert!(matches!(
        bench.poll(2_011),
        Poll::Ready(AcquirePoll::Missed)
    ));
    assert_eq!(bench.message(5, 6, 2_012), None, "an old message");
    assert_eq!(bench.released(Released::HandedOff, 2_013), None);
    assert!(bench.done);
}

#[test]
fn a_caller_that_is_polled_late_gets_a_whole_lease_first() {
    let mut bench = Bench::queue();
    bench.reply(queued(5), 0, 1);
    assert_eq!(bench.handoff(5, 6, 0, 9_000), None);
    let (turn, request) = bench.poll_with(Waker::noop(), 10_900);
    assert!(turn.is_pending());
    assert_eq!(request, Some(Request::Acquire));
    assert_eq!(bench.reply(held(6), 10_900, 10_901), None);
    assert!(matches!(
        bench.poll(10_902),
        Poll::Ready(AcquirePoll::Held(_))
    ));
    assert!(bench.acquisition.is_held(at(40_000)));
}

/// Invariants 3 and 13.
#[test]
fn a_handoff_message_only_causes_an_acquire_request() {
    let mut bench = Bench::queue();
    bench.reply(queued(5), 0, 1);
    assert_eq!(bench.message(5, 6, 10), Some(Request::Acquire));
    assert!(bench.poll(11).is_pending());
    bench.reply(held(6), 10, 12);
    assert!(bench.poll(13).is_ready());
    assert!(bench.acquisition.is_held(at(29_700)));
}

/// Invariant 13.
#[test]
fn an_old_confirmation_is_asked_for_again() {
    for (lease, watchdog, oldest) in [
        (30_000, true, 10_000),
        (30_000, false, 3_000),
        (4_000, true, 2_000),
        (4_000, false, 400),
    ] {
        for (took, request) in [(oldest - 1, None), (oldest + 1, Some(Request::Acquire))] {
            let lease = ms(lease);
            let mut bench = Bench::new(CallSpec {
                lease,
                watchdog,
                ..spec(Mode::Queue, None)
            });
            let token = FencingToken::new(9);
            let sent = bench.reply(Acquired::Held { token, lease }, 0, took);
            assert_eq!(sent, request, "{lease:?} {watchdog} {took}");
            let (polled, _) = bench.poll_with(Waker::noop(), took);
            assert_eq!(polled.is_ready(), request.is_none());
        }
    }
}

/// A lease without renewals would be asked for again, but the reply would come after the wait.
#[test]
fn a_call_without_time_for_another_reply_starts_under_an_old_confirmation() {
    for (mode, wait, took, request) in [
        (Mode::Reject, None, 400, Some(Request::Acquire)),
        (Mode::Reject, None, 600, None),
        (Mode::Queue, Some(4_000), 1_900, Some(Request::Acquire)),
        (Mode::Queue, Some(3_000), 1_900, None),
        (Mode::Queue, Some(3_000), 2_100, Some(Request::Acquire)),
    ] {
        let lease = ms(3_000);
        let mut bench = Bench::new(CallSpec {
            lease,
            watchdog: false,
            ..spec(mode, wait)
        });
        let token = FencingToken::new(9);
        let sent = bench.reply(Acquired::Held { token, lease }, 0, took);
        assert_eq!(sent, request, "{wait:?} {took}");
        assert_eq!(bench.poll(took).is_ready(), request.is_none());
    }
}

#[test]
fn a_backend_that_is_always_slow_still_starts_functions() {
    for (round_trip, requests) in [(11_000, 1), (0, 4)] {
        let mut bench = Bench::queue();
        bench.timing.round_trip = ms(round_trip);
        for request in 1..=requests {
            let next = bench.reply(held(9), (request - 1) * 11_000, request * 11_000);
            assert_eq!(next.is_some(), request < requests);
        }
        let (polled, _) = bench.poll_with(Waker::noop(), requests * 11_000);
        assert!(matches!(polled, Poll::Ready(AcquirePoll::Held(_))));
    }
}

/// Invariant 3.
#[test]
fn only_a_handoff_with_the_tickets_number_counts() {
    let mut bench = Bench::queue();
    // the reply with the number hasn't arrived yet
    assert_eq!(bench.handoff(5, 6, 0, 1), None);
    assert_eq!(
        bench.reply(queued(5), 0, 2),
        Some(Request::Acquire),
        "at once"
    );
    assert_eq!(bench.reply(queued(5), 2, 3), None);
    assert_eq!(bench.handoff(4, 6, 0, 10), Some(Request::Acquire));
    assert!(bench.poll(11).is_pending());
    // a backend that only reports that the ticket should try
    assert_eq!(bench.handoff(5, 0, 0, 12), None);
    assert_eq!(bench.reply(queued(5), 10, 13), Some(Request::Acquire));
    assert_eq!(bench.handoff(5, 7, 0, 14), None);
    assert!(matches!(bench.poll(15), Poll::Ready(AcquirePoll::Held(_))));
}

#[test]
fn a_ticket_that_left_the_queue_sends_a_request_and_may_get_another_place() {
    let mut bench = Bench::queue();
    bench.reply(queued(5), 0, 1);
    let joined = |number, before| {
        let (rank, sent, left) = (3, at(0), ms(10_000));
        Some(QueueChange::Joined {
            number,
            before,
            rank,
            sent,
            left,
        })
    };
    assert_eq!(bench.queue, joined(5, None));
    assert_eq!(bench.step(Input::NotQueued, 500), Some(Request::Acquire));
    assert_eq!(bench.queue, Some(QueueChange::Left { number: 5 }));
    bench.reply(queued(8), 500, 501);
    assert!(matches!(
        bench.queue,
        Some(QueueChange::Joined { number: 8, .. })
    ));
}

/// Invariant 2.
#[test]
fn nothing_is_released_before_the_last_request_has_its_reply() {
    let mut bench = Bench::queue();
    assert_eq!(bench.leave(1), None);
    assert_eq!(bench.reply(held(9), 0, 3), Some(Request::Withdraw));
    assert_eq!(bench.withdrawn(5_000, 4), None);
    assert!(bench.done);
    // after a refusal there is nothing to release
    let mut bench = Bench::queue();
    bench.leave(1);
    assert_eq!(bench.reply(busy(None), 0, 3), None);
    assert!(bench.done);
}

/// Invariant 2.
#[test]
fn a_request_without_a_reply_is_withdrawn_after_its_last_moment() {
    let mut bench = Bench::new(spec(Mode::Reject, None));
    // the outcome is unknown, and the call has time for another try
    assert_eq!(
        bench.no_reply(BackendErrorKind::Timeout, 7_000, 0, 500),
        None
    );
    assert_eq!(bench.tick(520), Some(Request::Acquire));
    // the wait is over: the call returns the error, and the ticket is withdrawn
    let withdraw = bench.no_reply(BackendErrorKind::Timeout, 7_000, 520, 1_020);
    assert_eq!(withdraw, Some(Request::Withdraw));
    assert!(matches!(bench.refusal(1_020), LockError::Backend { .. }));
    assert_eq!(bench.withdrawn(6_900, 1_021), None);
    assert!(!bench.done);
    assert_eq!(bench.tick(1_121), None);
    assert_eq!(bench.tick(1_122), Some(Request::Withdraw));
    assert_eq!(
        bench.withdrawn(7_000, 1_123),
        None,
        "not later than the last moment"
    );
    assert!(!bench.done);
    assert_eq!(bench.tick(1_130), Some(Request::Withdraw));
    bench.withdrawn(7_001, 1_131);
    assert!(bench.done);
}

/// The reply on the caller's own connection is late, and the watchdog finds that connection stuck.
fn stuck() -> Bench {
    let started = Input::Started { last: Some(29_000) };
    let (mut bench, first) = Bench::begin(spec(Mode::Queue, None), started);
    assert_eq!(first, Some(Request::Acquire));
    assert_eq!(bench.tick(400), Some(Request::WatchDirect { sent: at(0) }));
    assert_eq!(bench.tick(450), None);
    assert_eq!(bench.step(no_reply(0), 450), Some(Request::Acquire));
    assert_eq!(bench.reply(held(9), 450, 452), None);
    assert!(matches!(bench.poll(453), Poll::Ready(AcquirePoll::Held(_))));
    bench
}

fn no_reply(sent: u64) -> Input {
    Input::NoReply {
        sent: at(sent),
        is_in_doubt: true,
    }
}

#[test]
fn the_watchdog_sends_again_what_a_caller_got_no_reply_to() {
    let mut bench = stuck();
    assert_eq!(bench.reply(held(8), 0, 460), None, "too late");
    assert_eq!(bench.leave(500), RELEASE);
    assert_eq!(bench.released(Released::Free, 501), Some(Request::Withdraw));
    bench.withdrawn(9_501, 502);
    assert!(bench.done, "the late reply has ended the doubt");
}

/// A call with `once` that has sent its first request itself, at 0.
fn direct_payment() -> Bench {
    let spec = CallSpec {
        once: Some(Arc::new(OnceCall::new(OnceOptions::new(ms(60_000))))),
        marks: true,
        ..spec(Mode::Reject, None)
    };
    Bench::begin(spec, Input::Started { last: Some(29_000) }).0
}

#[test]
fn a_direct_request_leaves_a_mark_to_withdraw_unless_it_has_changed_nothing() {
    let sent = at(0);
    let answered = Input::NoReply {
        sent,
        is_in_doubt: false,
    };
    for (first, cleanup) in [
        (answered, Some(Request::Withdraw)),
        (Input::Untouched { sent }, None),
    ] {
        let mut bench = direct_payment();
        assert_eq!(bench.step(first, 1), Some(Request::Acquire));
        let busy = Acquired::Busy {
            left: None,
            waiting: None,
        };
        assert_eq!(bench.reply(busy, 1, 2), cleanup);
    }
}

#[test]
fn a_direct_replay_answers_no_other_call() {
    let result = b" \n1".as_slice().into();
    let reply = Input::AcquireReply {
        reply: AcquireReply::new(Ok(Acquired::Done { result }), 0),
        step: at(0),
        sent: at(0),
        backlog: Duration::ZERO,
        known: true,
    };
    let bench = direct_payment();
    let effects = bench.acquisition.step(reply, at(1), &bench.timing);
    assert!(effects.done && effects.result.is_none());
}

#[test]
fn a_long_presence_does_not_delay_the_look_at_a_callers_connection() {
    let mut bench = Bench::begin(spec(Mode::Queue, None), Input::Gated).0;
    bench.timing.presence_timeout = ms(60_000);
    bench.step(Input::Started { last: Some(29_000) }, 0);
    assert_eq!(bench.tick(500), Some(Request::WatchDirect { sent: at(0) }));
}

#[test]
fn a_late_reply_on_the_callers_connection_counts() {
    let started = Input::Started { last: Some(29_000) };
    let (mut bench, _) = Bench::begin(spec(Mode::Queue, None), started);
    assert_eq!(bench.tick(400), Some(Request::WatchDirect { sent: at(0) }));
    assert_eq!(bench.tick(3_000), None);
    assert_eq!(bench.reply(held(9), 0, 3_000), None);
    assert!(matches!(
        bench.poll(3_001),
        Poll::Ready(AcquirePoll::Held(_))
    ));
    assert_eq!(bench.leave(3_002), RELEASE);
    assert_eq!(bench.released(Released::Free, 3_003), None);
    assert!(bench.done);
}

/// Invariant 2.
#[test]
fn a_request_in_doubt_is_withdrawn_after_each_heartbeat_until_it_expires() {
    let mut bench = stuck();
    bench.leave(500);
    assert_eq!(bench.released(Released::Free, 500), Some(Request::Withdraw));
    for now in (500..=20_000).step_by(500) {
        assert_eq!(bench.withdrawn(9_000 + now, now), None);
        assert_eq!(bench.tick(now + 500), Some(Request::Withdraw), "{now}");
    }
    bench.withdrawn(29_500, 20_500);
    assert!(bench.done);
}

#[test]
fn a_shutdown_withdraws_a_request_in_doubt_until_it_expires() {
    let mut bench = stuck();
    bench.leave(500);
    bench.released(Released::Free, 500);
    bench.withdrawn(9_500, 501);
    bench.step(Input::ShuttingDown, 502);
    assert_eq!(bench.tick(1_001), Some(Request::Withdraw));
    bench.withdrawn(29_000, 1_002);
    assert!(!bench.done);
    assert_eq!(bench.tick(1_003), Some(Request::Withdraw));
    bench.withdrawn(29_001, 1_004);
    assert!(bench.done);
}

#[test]
fn a_request_is_never_valid_beyond_its_call() {
    for (mode, wait, valid_until) in [
        (Mode::Queue, None, 5_100),
        (Mode::Queue, Some(2_000), 2_000),
        (Mode::Reject, None, 1_000),
    ] {
        let bench = Bench::new(spec(mode, wait));
        let patience = bench.acquisition.patience(at(0), at(100), &bench.timing);
        assert_eq!(patience.valid_until, Some(at(valid_until)), "{mode}");
    }
}

#[test]
fn a_request_is_valid_for_two_round_trips_of_a_slow_network() {
    let mut bench = Bench::queue();
    bench.timing.round_trip = ms(4_000);
    let patience = bench.acquisition.patience(at(0), at(100), &bench.timing);
    assert_eq!(patience.valid_until, Some(at(8_100)));
}

/// The request is sent after 25 s, because earlier ones have filled the window.
#[test]
fn a_call_gives_up_after_a_lease_in_which_nobody_was_served() {
    for (served, reply_by) in [(0, 30_000), (20_000, 50_000)] {
        let mut bench = Bench::queue();
        let patience = bench
            .acquisition
            .patience(at(served), at(25_000), &bench.timing);
        assert_eq!(patience.reply_by, at(reply_by));
        let input = Input::AcquireReply {
            reply: AcquireReply::new(Err(timeout()), 0),
            step: at(0),
            sent: at(25_000),
            backlog: Duration::ZERO,
            known: true,
        };
        bench.step(input, reply_by);
        assert!(matches!(bench.refusal(reply_by), LockError::Backend { .. }));
    }
}

#[test]
fn a_release_without_a_reply_is_sent_again_at_once() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    let (awaited, direct) = (true, true);
    assert_eq!(bench.step(Input::Left { awaited, direct }, 5), RELEASE);
    assert_eq!(bench.tick(505), Some(Request::WatchDirect { sent: at(5) }));
    assert_eq!(bench.step(no_reply(5), 555), RELEASE);
    // the first request had released the lock
    bench.released(Released::NotHeld, 556);
    assert_eq!(bench.acquisition.outcome(), Some(ReleaseOutcome::Released));
    assert!(bench.done);
}

/// After a transient error the call tries again while it has time. Any other error ends it.
#[test]
fn only_final_errors_end_a_call_at_once() {
    for mode in [Mode::Queue, Mode::Reject, Mode::Skip] {
        for (kind, ends) in [
            (BackendErrorKind::NotReady, false),
            (BackendErrorKind::ReadOnly, false),
            (BackendErrorKind::OutOfMemory, false),
            (BackendErrorKind::Timeout, false),
            (BackendErrorKind::Permission, true),
            (BackendErrorKind::Foreign, true),
            (BackendErrorKind::Unsupported, true),
        ] {
            let mut bench = Bench::new(spec(mode, Some(5_000)));
            assert_eq!(bench.no_reply(kind, 0, 0, 1), None);
            assert_eq!(bench.done, ends, "{mode} {kind:?}");
            if !ends {
                // a server that is too busy to reply doesn't get more requests because of that
                let busy = kind == BackendErrorKind::Timeout && mode == Mode::Queue;
                let again = if busy { 500 } else { 20 };
                assert_eq!(bench.tick(again), Some(Request::Acquire), "{mode} {kind:?}");
                bench.reply(held(9), again, again + 1);
                assert!(bench.poll(again + 2).is_ready());
            }
        }
    }
}

#[test]
fn a_request_that_expires_with_its_call_does_not_hide_the_cause() {
    use BackendErrorKind::{NotReady, Timeout};
    for (sent, reported) in [(4_998, NotReady), (1_000, Timeout)] {
        let mut bench = Bench::new(spec(Mode::Queue, Some(5_000)));
        bench.no_reply(NotReady, 0, 0, 1);
        assert_eq!(bench.tick(sent), Some(Request::Acquire));
        bench.no_reply(Timeout, 0, sent, 4_999);
        bench.tick(5_000);
        let error = bench.refusal(5_001);
        let LockError::Backend { source, .. } = &error else {
            panic!("{error}");
        };
        assert_eq!(source.kind(), reported);
    }
}

#[test]
fn an_unbounded_wait_outlives_an_outage_of_less_than_a_lease() {
    let mut bench = Bench::queue();
    let (mut now, mut pauses) = (0, Vec::new());
    while now < 29_000 {
        bench.no_reply(BackendErrorKind::Unreachable, 0, now, now);
        assert!(!bench.done, "{now}");
        let due = u64::try_from(bench.timer.unwrap().since(at(0)).as_millis()).unwrap();
        pauses.push(due + 1 - now);
        now = due + 1;
        assert_eq!(bench.tick(now), Some(Request::Acquire));
    }
    assert!(pauses[0] <= 6 && pauses[3] > 25, "{pauses:?}");
    assert!(pauses.iter().all(|pause| *pause <= 501), "{pauses:?}");
    bench.no_reply(BackendErrorKind::Unreachable, 0, now, 30_001);
    assert!(matches!(bench.refusal(30_002), LockError::Backend { .. }));
}

/// The second request waits for longer than the lease before it is sent.
#[test]
fn the_time_behind_requests_that_are_served_is_no_outage() {
    for (backlog, ends) in [(40_000, false), (11_000, false), (9_000, true), (0, true)] {
        let mut bench = Bench::queue();
        bench.no_reply(BackendErrorKind::Timeout, 0, 0, 400);
        assert_eq!(bench.tick(500), Some(Request::Acquire));
        let error = BackendError::new(BackendErrorKind::Timeout, "none");
        let input = Input::AcquireReply {
            reply: AcquireReply::new(Err(error), 0),
            step: at(500),
            sent: at(40_500),
            backlog: ms(backlog),
            known: true,
        };
        bench.step(input, 40_900);
        assert_eq!(bench.done, ends, "{backlog}");
    }
}

/// On a quorum, a message only tells a ticket to try. That request fails, and the ticket keeps its place.
fn failed_in_the_queue(wait: Option<u64>) -> Bench {
    let mut bench = Bench::new(spec(Mode::Queue, wait));
    bench.reply(queued(5), 0, 1);
    assert_eq!(bench.message(5, 0, 100), Some(Request::Acquire));
    bench.no_reply(BackendErrorKind::NoQuorum, 0, 100, 500);
    bench
}

#[test]
fn two_failures_with_a_long_wait_between_them_are_no_outage() {
    let mut bench = failed_in_the_queue(None);
    assert_eq!(bench.step(Input::NotQueued, 40_000), Some(Request::Acquire));
    bench.no_reply(BackendErrorKind::NoQuorum, 0, 40_000, 40_400);
    assert_eq!(bench.tick(40_410), Some(Request::Acquire));
}

#[test]
fn a_failure_long_before_the_end_of_the_wait_is_not_the_error_of_the_call() {
    let mut bench = failed_in_the_queue(Some(40_000));
    bench.tick(40_000);
    let error = bench.refusal(40_001);
    assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error}");
}

#[test]
fn a_storage_that_never_replied_is_not_waited_for() {
    for (wait, ends) in [(None, true), (Some(500), false)] {
        let mut bench = Bench::new(spec(Mode::Queue, wait));
        let error = BackendError::new(BackendErrorKind::Unreachable, "refused");
        let input = Input::AcquireReply {
            reply: AcquireReply::new(Err(error), 0),
            step: at(0),
            sent: at(0),
            backlog: Duration::ZERO,
            known: false,
        };
        bench.step(input, 10);
        assert_eq!(bench.done, ends);
    }
}

/// The runtime is blocked while the lock is handed off, until the call's wait is over. Nothing would wake the caller again.
#[test]
fn a_caller_that_comes_after_its_wait_has_missed_the_lock() {
    let mut bench = Bench::new(CallSpec {
        lease: ms(2_000),
        ..spec(Mode::Queue, Some(1_500))
    });
    bench.reply(queued(5), 0, 1);
    assert!(bench.poll(2).is_pending());
    bench.handoff(5, 6, 0, 10);
    let (turn, request) = bench.poll_with(Waker::noop(), 1_900);
    assert!(matches!(turn, Poll::Ready(AcquirePoll::Missed)), "{turn:?}");
    assert_eq!(request, Some(Request::Release { keep: None }));
}

/// A call gets a free lock even if its wait is shorter than the round trip.
#[test]
fn a_wait_counts_from_the_first_reply() {
    let mut bench = Bench::new(spec(Mode::Queue, Some(5)));
    assert_eq!(bench.timer, Some(at(1_000)));
    bench.reply(held(9), 0, 301);
    assert!(bench.poll(302).is_ready());
    // but it doesn't wait longer for a lock that somebody holds
    let mut bench = Bench::new(spec(Mode::Queue, Some(5)));
    assert_eq!(bench.reply(queued(9), 0, 301), Some(Request::Withdraw));
    assert!(matches!(
        bench.refusal(302),
        LockError::WaitTimedOut { rank: Some(3), .. }
    ));
}

#[test]
fn a_call_that_waited_its_time_in_the_queue_has_timed_out_though_the_storage_fails() {
    for (fails_at, timed_out) in [(1_900, true), (1_000, false)] {
        let mut bench = Bench::new(spec(Mode::Queue, Some(2_000)));
        bench.reply(queued(5), 0, 1);
        assert_eq!(
            bench.step(Input::NotQueued, fails_at),
            Some(Request::Acquire)
        );
        bench.no_reply(BackendErrorKind::NoQuorum, 0, fails_at, fails_at + 10);
        let mut now = fails_at + 10;
        while now < 2_000 {
            now += 10;
            if bench.tick(now).is_some() {
                bench.no_reply(BackendErrorKind::NoQuorum, 0, now, now);
            }
        }
        let error = bench.refusal(2_001);
        assert_eq!(
            matches!(error, LockError::WaitTimedOut { .. }),
            timed_out,
            "{error}"
        );
    }
}

#[test]
fn one_try_leaves_nothing_and_a_queue_call_calls_it_a_wait() {
    for (mode, wait, waits) in [(Mode::Reject, None, false), (Mode::Queue, Some(0), true)] {
        let mut bench = Bench::new(spec(mode, wait));
        assert_eq!(bench.acquisition.spec.request_mode(), Mode::Reject);
        assert_eq!(bench.reply(busy(Some(3)), 0, 1), None);
        assert!(bench.done);
        let error = bench.refusal(2);
        assert_eq!(
            matches!(error, LockError::WaitTimedOut { .. }),
            waits,
            "{error}"
        );
        assert!(error.is_busy());
    }
}

#[test]
fn a_newer_lock_of_the_same_ticket_ends_the_old_one() {
    let mut bench = Bench::queue();
    bench.reply(queued(5), 0, 1);
    bench.step(Input::NotQueued, 1_000);
    bench.handoff(5, 6, 900, 1_001);
    assert!(
        bench.poll(1_002).is_pending(),
        "its place is no longer known"
    );
    bench.reply(held(6), 1_000, 1_003);
    assert!(bench.poll(1_004).is_ready());

    let mut bench = Bench::queue();
    bench.reply(queued(5), 0, 1);
    let unknown = bench.handoff(4, 5, 900, 1_000);
    assert_eq!(unknown, Some(Request::Acquire));
    bench.handoff(5, 6, 900, 1_001);
    assert!(bench.poll(1_002).is_ready());
    // the server lost its data, and the request acquired the lock again
    bench.reply(held(7), 1_000, 1_003);
    assert_eq!(bench.stops(1_003), Some(LossReason::Taken));
}

#[test]
fn nothing_is_sent_after_a_shutdown() {
    let (mut bench, first) = Bench::begin(spec(Mode::Queue, None), Input::ShuttingDown);
    assert_eq!(first, None);
    assert!(bench.done);
    assert_eq!(bench.step(Input::Started { last: Some(9_000) }, 1), None);
    assert_eq!(bench.acquisition.outcome(), Some(ReleaseOutcome::NotHeld));
}

#[test]
fn a_caller_waits_for_its_release_only_for_so_long() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    assert_eq!(bench.leave(10), RELEASE);
    assert_eq!(bench.acquisition.outcome(), None);
    assert_eq!(bench.tick(1_010), None);
    assert_eq!(
        bench.acquisition.outcome(),
        Some(ReleaseOutcome::Unconfirmed)
    );
    // the watchdog continues
    bench.step(Input::ReleaseReply(Err(timeout())), 1_011);
    assert_eq!(bench.tick(1_100), RELEASE);
}

#[test]
fn a_release_after_a_drop_is_waited_for_only_so_long_either() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    let (awaited, direct) = (false, false);
    assert_eq!(bench.step(Input::Left { awaited, direct }, 10), RELEASE);
    // a second call of `release` doesn't extend the wait of the first one
    for now in [500, 900] {
        assert_eq!(bench.leave(now), None, "one release only");
        assert_eq!(bench.timer, Some(at(1_500)));
    }
    bench.tick(1_500);
    assert_eq!(
        bench.acquisition.outcome(),
        Some(ReleaseOutcome::Unconfirmed)
    );
}

#[test]
fn calls_for_the_same_key_wait_until_what_was_left_is_released() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    let left = Input::Left {
        awaited: false,
        direct: false,
    };
    let timing = Timing::default();
    assert_eq!(
        bench.acquisition.step(left, at(10), &timing).blocks_key,
        Some(true)
    );
    let reply = Input::ReleaseReply(Ok(Released::Free));
    assert_eq!(
        bench.acquisition.step(reply, at(11), &timing).blocks_key,
        Some(false)
    );
    // if the caller waits for its release, other calls don't have to
    bench = Bench::held(spec(Mode::Queue, None));
    let left = Input::Left {
        awaited: true,
        direct: false,
    };
    assert_eq!(
        bench.acquisition.step(left, at(10), &timing).blocks_key,
        None
    );
}

// --- limits

fn capped(max_hold: Option<u64>, min_hold: u64) -> CallSpec {
    CallSpec {
        max_hold: max_hold.map(ms),
        min_hold: ms(min_hold),
        ..spec(Mode::Queue, None)
    }
}

/// A function that has to stop may block while it is dropped.
#[test]
fn the_lock_of_a_function_that_has_to_stop_is_renewed_until_it_is_gone() {
    for shuts_down in [false, true] {
        let mut bench = Bench::held(capped(Some(2_000), 0));
        let reason = if shuts_down {
            bench.step(Input::FunctionsStop, 1_000);
            LossReason::ShutDown
        } else {
            bench.tick(2_001);
            assert_eq!(bench.stops(2_001), None);
            assert_eq!(bench.tick(2_002), None);
            LossReason::CapReached
        };
        assert_eq!(bench.stops(2_003), Some(reason));
        assert!(!bench.acquisition.is_held(at(2_003)));
        for sent in [10_000, 20_000] {
            assert_eq!(bench.tick(sent), RENEW);
            bench.renewed(Renewed::Renewed, sent, sent + 1);
            assert_eq!(
                bench.stops(sent + 1),
                Some(reason),
                "it doesn't go on for that"
            );
        }
        assert_eq!(bench.leave(25_000), RELEASE);
    }
}

/// The code around a guard can't be stopped, so the lock must end by itself.
#[test]
fn the_lock_of_a_guard_is_not_renewed_after_its_cap() {
    let spec = CallSpec {
        stoppable: false,
        ..capped(Some(2_000), 0)
    };
    let mut bench = Bench::held(spec);
    assert_eq!(bench.tick(2_002), None);
    assert_eq!(
        bench.acquisition.ended(at(2_003)),
        Some(LossReason::CapReached)
    );
    assert_eq!(bench.tick(10_000), None);
    assert_eq!(bench.leave(10_001), RELEASE);
}

#[test]
fn renewals_go_on_up_to_the_cap() {
    let mut bench = Bench::held(capped(Some(60_000), 0));
    for sent in [10_000, 20_000, 30_000, 40_000, 50_000] {
        assert_eq!(bench.tick(sent), RENEW);
        bench.renewed(Renewed::Renewed, sent, sent);
    }
    assert_eq!(bench.timer, Some(at(60_000)));
    assert!(
        !bench.acquisition.is_held(at(60_002)),
        "whatever was renewed"
    );
}

#[test]
fn a_short_function_keeps_its_lock_without_renewals_and_without_its_caller() {
    let mut bench = Bench::held(capped(None, 2_000));
    assert_eq!(bench.leave(12), keep(1_990));
    assert_eq!(bench.acquisition.outcome(), None);
    assert_eq!(bench.released(Released::Kept, 13), None);
    assert_eq!(bench.acquisition.outcome(), Some(ReleaseOutcome::Released));
    assert_eq!(bench.tick(2_001), None);
    assert_eq!(bench.tick(2_002), RELEASE);
    bench.released(Released::NotHeld, 2_003);
    assert!(bench.done);
    // a longer one releases at once
    assert_eq!(Bench::held(capped(None, 2_000)).leave(2_002), RELEASE);
}

#[test]
fn a_minimum_that_did_not_reach_the_server_is_repeated_for_what_is_left_of_it() {
    let mut bench = Bench::held(capped(None, 2_000));
    assert_eq!(bench.leave(12), keep(1_990));
    bench.step(Input::ReleaseReply(Err(timeout())), 512);
    assert_eq!(bench.tick(602), keep(1_400));
    bench.step(Input::ReleaseReply(Err(timeout())), 2_010);
    assert_eq!(bench.tick(2_200), RELEASE, "the minimum is over");
}

#[test]
fn what_was_lost_or_never_used_is_not_kept() {
    let mut bench = Bench::held(capped(None, 60_000));
    assert_eq!(bench.tick(10_000), RENEW);
    bench.renewed(Renewed::Lost, 10_000, 10_001);
    assert_eq!(bench.leave(10_002), Some(Request::Withdraw));
    // one of several keys, when the next one couldn't be acquired
    let mut bench = Bench::new(capped(None, 2_000));
    bench.reply(held(9), 0, 1);
    assert!(bench.poll(2).is_ready());
    assert_eq!(bench.leave(3), RELEASE);
    // if `max_hold` is shorter than `min_hold`, the function is stopped and the lock is kept
    let mut bench = Bench::held(capped(Some(500), 2_000));
    bench.tick(502);
    assert_eq!(bench.leave(503), keep(1_499));
}

#[test]
fn a_shutdown_does_not_wait_for_a_minimum() {
    for kept_first in [false, true] {
        let mut bench = Bench::held(capped(None, 2_000));
        bench.leave(12);
        if kept_first {
            bench.released(Released::Kept, 13);
            assert!(!bench.done);
        }
        bench.step(Input::ShuttingDown, 14);
        if !kept_first {
            assert!(!bench.done, "the server doesn't know yet");
            bench.released(Released::Kept, 15);
        }
        assert!(bench.done);
    }
}

#[test]
fn a_shutdown_keeps_a_minimum_after_a_request_in_doubt() {
    let mut bench = Bench::new(capped(None, 60_000));
    bench.no_reply(BackendErrorKind::Timeout, 5_400, 0, 400);
    assert_eq!(bench.tick(500), Some(Request::Acquire));
    bench.reply(held(9), 500, 501);
    assert!(bench.poll(502).is_ready());
    bench.step(Input::WorkStarts, 502);
    assert_eq!(bench.leave(512), keep(59_990));
    bench.released(Released::Kept, 513);
    assert_eq!(bench.step(Input::ShuttingDown, 514), None);
    assert!(bench.done);
}

#[test]
fn a_release_is_repeated_until_an_extended_lease_is_over() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    bench.step(Input::Extended(ms(600_000)), 10);
    bench.renewed(Renewed::Renewed, 10, 11);
    assert_eq!(bench.leave(12), RELEASE);
    bench.step(Input::ReleaseReply(Err(timeout())), 500_000);
    assert_eq!(bench.tick(501_000), RELEASE);
    bench.step(Input::ReleaseReply(Err(timeout())), 601_000);
    assert!(bench.done);
}

#[test]
fn a_release_with_a_result_is_repeated_while_that_would_last_whatever_the_error() {
    use BackendErrorKind::{Foreign, Permission, Protocol, Timeout, Tls, Unsupported};
    const HOUR: u64 = 3_600_000;
    for kind in [Timeout, Permission, Tls, Foreign, Protocol, Unsupported] {
        let once = Arc::new(OnceCall::new(OnceOptions::new(ms(HOUR))));
        let mut call = spec(Mode::Queue, None);
        call.once = Some(Arc::clone(&once));
        let mut bench = Bench::held(call);
        once.begin(at(2));
        once.succeed(None);
        assert_eq!(bench.leave(3), RELEASE);
        let (mut now, mut requests) = (3, 0);
        while !bench.done {
            let error = BackendError::new(kind, "refused");
            bench.step(Input::ReleaseReply(Err(error)), now);
            while !bench.done && bench.tick(now) != RELEASE {
                now += 100;
            }
            requests += 1;
        }
        assert!((HOUR..HOUR + 1_000).contains(&now), "{kind:?}: {now}");
        let most = if kind.is_transient() { 7_300 } else { 900 };
        assert!((700..most).contains(&requests), "{kind:?}: {requests}");
    }
}

/// A function with `once` has returned a value of this size, and its release was sent at 3.
fn delivering(size: usize, keep: u64) -> Bench {
    let once = Arc::new(OnceCall::new(OnceOptions::new(ms(keep))));
    let mut call = spec(Mode::Queue, None);
    call.once = Some(Arc::clone(&once));
    let mut bench = Bench::held(call);
    once.begin(at(2));
    once.succeed(Some(vec![b'1'; size]));
    assert_eq!(bench.leave(3), RELEASE);
    bench
}

/// Invariant 11.
#[test]
fn a_result_that_is_never_stored_has_its_lock_renewed_for_ten_leases() {
    let mut bench = delivering(1, 3_600_000);
    let mut renewals = Vec::new();
    for now in (1_000..1_000_000).step_by(1_000) {
        if bench.tick(now) == RENEW {
            bench.renewed(Renewed::Renewed, now, now);
            renewals.push(now);
        }
    }
    assert_eq!(renewals, Vec::from_iter((10_000..=300_000).step_by(10_000)));
}

#[test]
fn the_renewals_for_a_result_are_repeated_until_the_lock_is_gone() {
    let mut bench = delivering(1, 3_600_000);
    assert_eq!(bench.tick(10_000), RENEW);
    assert_eq!(bench.tick(15_000), RENEW, "the first got no reply");
    assert_eq!(bench.step(Input::Reconnected, 15_001), RENEW);
    bench.renewed(Renewed::Lost, 15_001, 15_002);
    assert_eq!(bench.tick(100_000), None);
}

/// Invariant 12.
#[test]
fn an_unconfirmed_result_is_for_the_calls_that_began_before_its_end() {
    let has = |bench: &Bench, since| bench.acquisition.unconfirmed_result(at(since)).is_some();
    let mut bench = delivering(1, 1_000);
    assert!(has(&bench, 1_001) && !has(&bench, 1_002));
    bench.released(Released::Free, 4);
    assert!(!has(&bench, 0), "somebody may have forgotten it since");
    let outlasted = delivering(1, 1);
    assert!(has(&outlasted, 3) && !has(&outlasted, 4));
}

/// The release that a step asks for at `now`, after the one before it has failed.
fn repeat_store(bench: &mut Bench, now: u64) -> ReleaseRequest {
    bench.step(Input::ReleaseReply(Err(timeout())), now - 1);
    assert_eq!(bench.step(Input::Reconnected, now), RELEASE);
    let times = (at(now), &bench.timing);
    (bench.acquisition.release_request(None, at(now), times)).unwrap()
}

#[test]
fn a_store_keeps_its_date_within_the_lease_and_then_counts_as_the_first() {
    let mut bench = delivering(1, 3_600_000);
    let first = (bench.acquisition).release_request(None, at(3), (at(50), &bench.timing));
    let later = [100, 20_000, 40_002].map(|now| repeat_store(&mut bench, now));
    let requests = first.iter().chain(&later);
    let dates = requests.filter_map(|request| request.date);
    let dates: Vec<_> = dates.map(|date| (date.micros, date.is_repeated)).collect();
    // The token is 9, and the lock was held from 2 ms to 3 ms.
    let expected = [
        (1_009, false),
        (1_009, true),
        (1_009, true),
        (40_000_009, false),
    ];
    assert_eq!(dates, expected);
}

#[test]
fn a_store_that_is_confirmed_while_its_repetition_waits_is_not_sent_again() {
    let mut bench = delivering(1, 3_600_000);
    assert_eq!(bench.step(no_reply(3), 4), RELEASE);
    let is_sent = |bench: &Bench| {
        let times = (at(6), &bench.timing);
        (bench.acquisition.release_request(None, at(4), times)).is_some()
    };
    assert!(is_sent(&bench));
    bench.released(Released::Free, 5);
    assert!(!is_sent(&bench));
}

#[test]
fn the_mark_of_a_grant_that_ended_in_an_error_is_withdrawn_beyond_the_lease() {
    let mut bench = Bench::new(CallSpec {
        once: Some(Arc::new(OnceCall::new(OnceOptions::new(ms(3_600_000))))),
        marks: true,
        ..spec(Mode::Queue, None)
    });
    let denied = || BackendError::new(BackendErrorKind::Permission, "denied");
    let reply = Input::AcquireReply {
        reply: AcquireReply {
            was_granted: true,
            ..AcquireReply::new(Err(denied()), 0)
        },
        step: at(0),
        sent: at(0),
        backlog: Duration::ZERO,
        known: true,
    };
    assert_eq!(bench.step(reply, 1), Some(Request::Withdraw));
    bench.step(Input::WithdrawReply(Err(denied())), 2);
    assert_eq!(bench.tick(600_000), Some(Request::Withdraw));
}

#[test]
fn only_a_large_value_that_fails_at_a_working_storage_is_left_out() {
    use BackendErrorKind::{OutOfMemory, Permission, Protocol, Timeout, Unreachable};
    for (size, kind, works, failures) in [
        (100_000, Protocol, false, Some(3)),
        (100_000, Unreachable, true, Some(3)),
        (100_000, Timeout, true, Some(9)),
        (100_000, Unreachable, false, None),
        (100_000, Timeout, false, None),
        (100_000, Permission, true, None),
        (100_000, OutOfMemory, true, None),
        (1_000, Protocol, true, None),
    ] {
        let mut bench = delivering(size, 3_600_000);
        let left_out = (1..100).find(|failures| {
            let now = failures * 10;
            let error = BackendError::new(kind, "failed");
            bench.step(Input::ReleaseReply(Err(error)), now);
            if works {
                bench.step(Input::Reconnected, now);
            }
            let result = bench.acquisition.result_to_store(at(now)).unwrap();
            result.text.len() < size
        });
        assert_eq!(left_out, failures, "{size} {kind:?} {works}");
    }
}

/// Threads read the clock before they lock the state, so a later step can have an earlier time.
#[test]
fn an_extension_is_confirmed_by_its_own_renewal() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    assert_eq!(bench.tick(10_001), RENEW);
    bench.step(Input::Extended(ms(90_000)), 10_000);
    let extended = |bench: &Bench| bench.acquisition.extended(1, at(10_005));
    bench.renewed(Renewed::Renewed, 10_001, 10_002);
    assert_eq!(extended(&bench), None);
    bench.renewed(Renewed::Renewed, 10_002, 10_003);
    assert_eq!(extended(&bench), Some(Ok(())));
}

#[test]
fn a_function_runs_on_after_a_loss_only_if_that_is_wanted() {
    for (on_lost, stops) in [(OnLost::Cancel, true), (OnLost::Continue, false)] {
        let spec = CallSpec {
            on_lost,
            ..capped(Some(12_000), 60_000)
        };
        let mut bench = Bench::held(spec);
        assert_eq!(bench.tick(10_000), RENEW);
        bench.renewed(Renewed::Lost, 10_000, 10_001);
        assert_eq!(bench.acquisition.ended(at(10_002)), Some(LossReason::Taken));
        assert_eq!(bench.stops(10_002).is_some(), stops);
        if !stops {
            // `max_hold` still stops it, and wakes its task
            let woken = Arc::new(WakeCount(AtomicUsize::new(0)));
            bench
                .acquisition
                .wake_at_end(&Arc::clone(&woken).into(), at(10_003));
            assert_eq!(bench.timer, Some(at(12_002)));
            bench.tick(12_002);
            assert_eq!(woken.0.load(Atomic::Relaxed), 1);
            assert_eq!(bench.stops(12_002), Some(LossReason::CapReached));
        }
    }
}

struct WakeCount(AtomicUsize);

impl std::task::Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Atomic::Relaxed);
    }
}

#[test]
fn without_a_watchdog_the_end_of_the_lease_is_the_cap() {
    for (length, reason) in [
        (30_000, LossReason::CapReached),
        // a custom backend's lease is shorter until the first renewal, which was never confirmed here
        (2_000, LossReason::LeaseOver),
    ] {
        let spec = CallSpec {
            watchdog: false,
            ..spec(Mode::Queue, None)
        };
        let mut bench = Bench::new(spec);
        let token = FencingToken::new(9);
        let lease = ms(length);
        bench.reply(Acquired::Held { token, lease }, 0, 1);
        assert!(bench.poll(2).is_ready());
        bench.step(Input::WorkStarts, 2);
        assert_eq!(bench.stops(length), Some(reason));
    }
}

#[test]
fn an_extension_counts_from_a_renewal_that_was_sent_after_it() {
    let mut bench = Bench::held(spec(Mode::Queue, None));
    assert_eq!(bench.tick(10_000), RENEW);
    assert_eq!(
        bench.step(Input::Extended(ms(90_000)), 10_001),
        None,
        "one at a time"
    );
    let extended = |bench: &Bench, now| bench.acquisition.extended(1, at(now));
    let renew = bench.renewed(Renewed::Renewed, 10_000, 10_002);
    assert!(matches!(renew, Some(Request::Renew { lease, .. }) if lease == ms(90_000)));
    assert_eq!(
        extended(&bench, 10_003),
        None,
        "that one was under way before"
    );
    bench.renewed(Renewed::Renewed, 10_002, 10_004);
    assert_eq!(extended(&bench, 10_005), Some(Ok(())));
    assert!(bench.acquisition.is_held(at(99_000)));
    assert_eq!(extended(&bench, 100_000), Some(Err(LossReason::LeaseOver)));
}

#[test]
fn nobody_waits_for_a_thread_that_has_ended() {
    let mut bench = Bench::queue();
    bench.step(Input::WatchdogEnded, 1);
    assert!(matches!(bench.refusal(2), LockError::Backend { .. }));
    let mut bench = Bench::held(spec(Mode::Queue, None));
    bench.step(Input::WatchdogEnded, 3);
    assert_eq!(bench.stops(4), Some(LossReason::WatchdogEnded));
    let mut bench = Bench::held(spec(Mode::Queue, None));
    bench.leave(3);
    bench.step(Input::WatchdogEnded, 4);
    assert_eq!(
        bench.acquisition.outcome(),
        Some(ReleaseOutcome::Unconfirmed)
    );
}

/// The watchdog sends this release, and reports its timeout. The failure of a second one would end `min_hold` early.
#[test]
fn only_one_release_with_a_minimum_is_under_way() {
    let mut bench = Bench::held(capped(None, 60_000));
    let (awaited, direct) = (true, true);
    assert_eq!(
        bench.step(Input::Left { awaited, direct }, 12),
        keep(59_990)
    );
    assert_eq!(bench.tick(900), None);
}

/// Each time, the lease is over before the ticket's next request reaches the server.
#[test]
fn a_lease_shorter_than_the_round_trip_does_not_queue_forever() {
    let mut bench = Bench::new(CallSpec {
        lease: ms(100),
        ..spec(Mode::Queue, None)
    });
    bench.timing.round_trip = ms(300);
    bench.reply(queued(0), 0, 300);
    for turn in 1..=5 {
        let sent = turn * 1_000;
        assert_eq!(bench.step(Input::NotQueued, sent), Some(Request::Acquire));
        bench.reply(queued(turn), sent, sent + 300);
    }
    let error = format!("{:#}", bench.refusal(6_000));
    assert!(
        error.contains("100 ms") && error.contains("300 ms"),
        "{error}"
    );
}

/// The lease of a handoff counts from the release, and this one is never renewed.
#[test]
fn a_handoff_does_not_shorten_a_lease_without_a_watchdog() {
    let mut bench = Bench::new(CallSpec {
        lease: ms(2_000),
        watchdog: false,
        ..spec(Mode::Queue, None)
    });
    bench.reply(queued(7), 0, 1);
    assert_eq!(bench.handoff(7, 9, 0, 490), Some(Request::Acquire));
}

#[test]
fn a_first_reply_may_take_longer_while_large_results_arrive() {
    for (bytes, every_until, refused_at) in [
        (100, 5_000, 1_000),
        (100_000, 5_000, 6_000),
        (100_000, 60_000, 31_000),
    ] {
        let mut bench = Bench::new(spec(Mode::Reject, None));
        let refused = (500..=60_000).step_by(500).find(|now| {
            if *now <= every_until {
                bench.acquisition.context.record_result(bytes, at(*now));
            }
            bench.tick(*now);
            bench.poll_with(Waker::noop(), *now).0.is_ready()
        });
        assert_eq!(
            refused,
            Some(refused_at),
            "{bytes} bytes until {every_until}"
        );
    }
}

/// A call with a `wait` of 10 s, which is told at `turn` that it may have the lock, and asks.
fn waiter_that_asks_at(turn: u64) -> Bench {
    let mut bench = Bench::new(spec(Mode::Queue, Some(10_000)));
    let queued = Acquired::Queued {
        number: 5,
        rank: 0,
        left: ms(30_000),
    };
    assert_eq!(bench.reply(queued, 0, 1), None);
    assert_eq!(bench.message(5, 9, turn), Some(Request::Acquire));
    bench
}

#[test]
fn an_expired_wait_is_reported_once_if_its_request_has_failed_before_or_after_its_end() {
    for (turn, reply) in [(5_300, 5_400), (9_900, 9_950), (9_900, 10_100)] {
        let mut bench = waiter_that_asks_at(turn);
        bench.tick(reply.min(10_000));
        bench.no_reply(BackendErrorKind::NotReplicated, 0, turn, reply);
        bench.tick(10_200);
        let error = bench.refusal(10_200);
        assert!(matches!(error, LockError::WaitTimedOut { .. }), "{error}");
        assert_eq!(bench.backend_failures, 1, "{turn}, {reply}");
    }
}

#[test]
fn a_waiter_that_keeps_its_place_forgets_an_old_failure() {
    let mut bench = waiter_that_asks_at(4_800);
    bench.no_reply(BackendErrorKind::NotReady, 0, 4_800, 4_900);
    bench.tick(10_000);
    assert!(bench.refusal(10_000).is_busy());
    assert_eq!(bench.backend_failures, 0);
}

#[test]
fn a_failure_is_blamed_until_5_s_after_the_backend_has_queued_the_call() {
    for (queued_at, failures) in [(None, 1), (Some(5_100), 1), (Some(4_900), 0)] {
        let mut bench = Bench::queue();
        bench.no_reply(BackendErrorKind::NotReady, 0, 0, 1);
        assert_eq!(bench.tick(100), Some(Request::Acquire));
        if let Some(now) = queued_at {
            bench.reply(queued(5), 100, now);
            // A later reply doesn't restart the time.
            assert_eq!(bench.message(5, 9, 9_000), Some(Request::Acquire));
            bench.reply(queued(5), 9_000, 9_001);
        }
        bench.leave(10_000);
        assert_eq!(bench.backend_failures, failures, "{queued_at:?}");
    }
}

#[test]
fn a_request_that_only_expires_with_its_call_is_not_reported() {
    for kind in [BackendErrorKind::Timeout, BackendErrorKind::NoQuorum] {
        for reply in [9_995, 10_100] {
            let mut bench = waiter_that_asks_at(9_990);
            bench.tick(reply.min(10_000));
            bench.no_reply(kind, 0, 9_990, reply);
            bench.tick(10_200);
            assert!(bench.refusal(10_200).is_busy());
            assert_eq!(bench.backend_failures, 0, "{kind:?}, {reply}");
        }
    }
}

#[test]
fn a_call_that_a_shutdown_refuses_is_not_reported() {
    let mut bench = waiter_that_asks_at(100);
    bench.step(Input::ShuttingDown, 150);
    bench.no_reply(BackendErrorKind::Unreachable, 0, 100, 200);
    assert!(matches!(bench.refusal(200), LockError::ShuttingDown { .. }));
    assert_eq!(bench.backend_failures, 0);
}

#[test]
fn a_call_that_gets_a_stored_result_is_not_reported_as_withdrawn() {
    let result = || Arc::from(&b"1"[..]);
    let (awaited, direct) = (false, false);
    for (input, withdrawals) in [
        (Input::OwnResult { result: result() }, 0),
        (Input::AlreadyDone { result: result() }, 0),
        (Input::Left { awaited, direct }, 1),
    ] {
        let once = OnceCall::new(OnceOptions::new(ms(1_000)));
        let mut bench = Bench::new(CallSpec {
            once: Some(Arc::new(once)),
            ..spec(Mode::Queue, None)
        });
        // The call ends while its request is under way, and that request queues its ticket.
        bench.step(input, 1);
        assert_eq!(bench.reply(queued(5), 0, 2), Some(Request::Withdraw));
        bench.withdrawn(0, 3);
        assert!(bench.done);
        assert_eq!(bench.withdrawals, withdrawals);
    }
}
