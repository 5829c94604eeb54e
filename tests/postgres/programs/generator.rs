//! Makes programs. Each choice shrinks towards its first alternative.
//!
//! Most steps are harmless. A request that ends with an error is rolled back, which gives the judge little to check.

use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::prelude::*;
use tests_postgres::Kind;

use crate::program::{
    Beside, Call, Caller, End, Form, Isolation, Key, Lock, Mode, Program, Request, Returns,
    SavepointEnd, Step,
};

/// How deep calls are nested at most.
const DEEPEST: u32 = 2;

/// Where a call is made, which limits what it can do.
#[derive(Clone, Copy)]
struct Place {
    depth: u32,
    /// The call has `transaction`.
    has_own_transaction: bool,
    /// The transaction is lent by `&`, on which no savepoint can begin.
    is_shared: bool,
}

pub(crate) fn program() -> impl Strategy<Value = Program> {
    let client = || {
        prop_oneof![
            3 => Just(Kind::Sqlx09),
            3 => Just(Kind::Sqlx08),
            2 => Just(Kind::TokioPostgres),
            1 => Just(Kind::DieselDeadpool),
            1 => Just(Kind::DieselBb8),
        ]
    };
    let isolation = prop_oneof![
        Just(Isolation::ReadCommitted),
        Just(Isolation::RepeatableRead),
        Just(Isolation::Serializable)
    ];
    let request = prop_oneof![
        13 => (client(), within(false)),
        3 => (Just(Kind::TokioPostgres), within(true)),
        4 => (client(), transactions()),
    ];
    let any = (request, isolation, beside())
        .prop_map(|((client, request), isolation, beside)| Program {
            client,
            isolation,
            request,
            beside,
        })
        .boxed();
    prop_oneof![
        6 => any.clone(),
        2 => steered(&any, contends_with_a_holder),
        1 => steered(&any, contends_in_one_transaction),
        1 => steered(&any, has_stale_snapshot),
        1 => steered(&any, times_out),
        1 => steered(&any, joins_deposits),
        1 => steered(&any, goes_on_after_its_end),
        1 => steered(&any, writes_beside_a_conflict),
    ]
}

// --- situations that need several choices at once, which chance alone seldom makes

/// Any program, of which `steer` changes a few choices.
fn steered(
    any: &BoxedStrategy<Program>,
    steer: fn(&mut Program),
) -> impl Strategy<Value = Program> + use<> {
    any.clone().prop_map(move |mut program| {
        steer(&mut program);
        program
    })
}

/// Well-behaved functions deposit to an account that another caller holds.
fn contends_with_a_holder(program: &mut Program) {
    for call in &mut program.request.calls {
        remove_mishaps(call);
        call.steps.truncate(1);
        call.steps.push(Step::Deposit);
    }
    let mut holder = program.request.probe(Key::A);
    holder.calls[0].steps = vec![Step::Deposit, Step::Hold];
    program.beside = Beside::Holder(holder);
}

/// Well-behaved functions, with and without `once`, deposit to one account at the same time.
fn contends_in_one_transaction(program: &mut Program) {
    let with_once = program.request.probe(Key::A).calls;
    program.request.calls.splice(1..1, with_once);
    program.request.calls.iter_mut().for_each(remove_mishaps);
    joins_deposits(program);
}

fn remove_mishaps(call: &mut Call) {
    if call.end != End::Err {
        call.end = End::Ok;
    }
    call.steps.retain_mut(|step| {
        if let Step::Call { call, .. } = step {
            remove_mishaps(call);
        }
        matches!(step, Step::Write | Step::Deposit | Step::Call { .. })
    });
}

/// Another caller commits between the caller's snapshot and its first call.
fn has_stale_snapshot(program: &mut Program) {
    if let Some(caller) = &mut program.request.caller {
        caller.writes_before = true;
    }
    if program.isolation == Isolation::ReadCommitted {
        program.isolation = Isolation::RepeatableRead;
    }
    program.request.calls[0].key = Key::A;
    let mut request = program.request.probe(Key::A);
    request.calls[0].form.once = false;
    program.beside = Beside::Latecomer { request, at: 0 };
}

/// The last function has a timeout around a query that fails later, and gives up.
fn times_out(program: &mut Program) {
    let call = program.request.calls.last_mut().unwrap();
    call.steps.truncate(1);
    call.steps.push(Step::DropQuery { fails: true });
    call.end = End::Err;
}

/// All functions deposit to one account, at once if their client allows it.
fn joins_deposits(program: &mut Program) {
    let request = &mut program.request;
    request.calls.push(request.calls[0].clone());
    request.calls.truncate(3);
    for call in &mut request.calls {
        call.key = Key::A;
        call.steps.insert(0, Step::Deposit);
    }
    if request.caller.is_some() {
        program.client = Kind::TokioPostgres;
        request.calls.iter_mut().for_each(remove_savepoints);
    }
    request.is_joined = true;
}

/// A function writes while the statement of a joined call fails. Neither can return an error.
fn writes_beside_a_conflict(program: &mut Program) {
    if program.request.caller.is_none() {
        return;
    }
    has_stale_snapshot(program);
    let request = &mut program.request;
    request.calls.truncate(2);
    request
        .calls
        .insert(0, request.probe(Key::B).calls.remove(0));
    for call in &mut request.calls {
        (call.form.lock, call.form.mode) = (Lock::Within, Mode::Skip(Returns::Unit));
        remove_savepoints(call);
    }
    request.is_joined = true;
    program.client = Kind::TokioPostgres;
}

fn remove_savepoints(call: &mut Call) {
    call.is_in_savepoint = false;
    call.steps
        .retain(|step| !matches!(step, Step::Savepoint { .. }));
    for step in &mut call.steps {
        if let Step::Call { call, .. } = step {
            remove_savepoints(call);
        }
    }
}

/// The first function rolls the transaction back, and writes before it does anything else.
fn goes_on_after_its_end(program: &mut Program) {
    let rolls_back = Step::EndTransaction {
        commits: false,
        begins_another: false,
    };
    program.request.calls[0]
        .steps
        .splice(..0, [rolls_back, Step::Write]);
}

// --- the parts of a program

fn within(is_joined: bool) -> impl Strategy<Value = Request> {
    let place = Place {
        depth: 0,
        has_own_transaction: false,
        is_shared: is_joined,
    };
    let calls = match is_joined {
        true => vec(call(place), 2..=3).boxed(),
        false => in_turn(place).boxed(),
    };
    (caller(), calls).prop_map(move |(caller, calls)| Request {
        caller: Some(caller),
        calls,
        is_joined,
    })
}

fn transactions() -> impl Strategy<Value = Request> {
    let place = Place {
        depth: 0,
        has_own_transaction: true,
        is_shared: false,
    };
    (in_turn(place), weighted(0.2)).prop_map(|(calls, is_joined)| Request {
        caller: None,
        calls,
        is_joined,
    })
}

fn in_turn(place: Place) -> impl Strategy<Value = Vec<Call>> {
    prop_oneof![vec(call(place), 1), vec(call(place), 1..=3)]
}

fn caller() -> impl Strategy<Value = Caller> {
    (weighted(0.8), weighted(0.2), weighted(0.8)).prop_map(
        |(writes_before, writes_after, commits_after_err)| Caller {
            writes_before,
            writes_after,
            commits_after_err,
        },
    )
}

fn call(place: Place) -> BoxedStrategy<Call> {
    let key = prop_oneof![4 => Just(Key::A), 1 => Just(Key::B)];
    let end = prop_oneof![
        24 => Just(End::Ok),
        6 => Just(End::Err),
        1 => Just(End::Panic),
        1 => Just(End::DroppedAtOnce),
        1 => Just(End::Dropped),
        1 => Just(End::DroppedAfterOk),
    ];
    let in_savepoint = weighted(if place.is_shared || place.has_own_transaction {
        0.0
    } else {
        0.15
    });
    (form(place), key, vec(step(place), 0..=4), end, in_savepoint)
        .prop_map(|(form, key, steps, end, is_in_savepoint)| Call {
            form,
            key,
            steps,
            end,
            is_in_savepoint,
        })
        .boxed()
}

fn form(place: Place) -> impl Strategy<Value = Form> {
    let lock = match place.has_own_transaction {
        true => Just(Lock::Transaction).boxed(),
        false => prop_oneof![4 => Just(Lock::Within), 1 => Just(Lock::Manual)].boxed(),
    };
    let mode = prop_oneof![
        5 => Just(Mode::Queue),
        2 => Just(Mode::Reject),
        1 => Just(Mode::Skip(Returns::ResultOfOption)),
        1 => Just(Mode::Skip(Returns::ResultOfUnit)),
        2 => Just(Mode::Skip(Returns::Unit)),
        1 => Just(Mode::Skip(Returns::Option)),
        1 => Just(Mode::Skip(Returns::UnitOrElse)),
    ];
    (lock, any::<bool>(), mode).prop_map(|(lock, once, mode)| {
        let mode = match (lock, once, mode) {
            (Lock::Manual, _, Mode::Skip(_)) => Mode::Queue,
            (Lock::Transaction, _, Mode::Skip(Returns::UnitOrElse)) => Mode::Skip(Returns::Unit),
            // neither `once` nor `transaction` allows an `Option`
            (Lock::Transaction, _, Mode::Skip(Returns::Option))
            | (_, true, Mode::Skip(Returns::Option)) => Mode::Skip(Returns::Unit),
            _ => mode,
        };
        Form { lock, once, mode }
    })
}

fn step(place: Place) -> BoxedStrategy<Step> {
    let ends = (any::<bool>(), weighted(0.25)).prop_map(|(commits, begins_another)| {
        Step::EndTransaction {
            commits,
            begins_another,
        }
    });
    let mut steps = vec![
        (12, Just(Step::Write).boxed()),
        (10, Just(Step::Deposit).boxed()),
        (2, Just(Step::UpdateWantedRow).boxed()),
        (3, Just(Step::Skew).boxed()),
        (
            2,
            any::<bool>()
                .prop_map(|ignores_error| Step::Fail { ignores_error })
                .boxed(),
        ),
        (6, dropping_step(place)),
        (3, ends.boxed()),
    ];
    if !place.is_shared {
        let end = prop_oneof![
            Just(SavepointEnd::Released),
            Just(SavepointEnd::RolledBack),
            Just(SavepointEnd::RolledBackAfterError)
        ];
        steps.push((3, savepoint(end)));
    }
    if place.depth < DEEPEST {
        let inner = call(Place {
            depth: place.depth + 1,
            has_own_transaction: false,
            ..place
        });
        let nested = (inner, any::<bool>()).prop_map(|(call, ignores_err)| Step::Call {
            call: Box::new(call),
            ignores_err,
        });
        steps.push((6, nested.boxed()));
    }
    proptest::strategy::Union::new_weighted(steps).boxed()
}

fn dropping_step(place: Place) -> BoxedStrategy<Step> {
    let query = weighted(0.7).prop_map(|fails| Step::DropQuery { fails });
    if place.is_shared {
        return query.boxed();
    }
    let running =
        any::<bool>().prop_map(|query_fails| SavepointEnd::DroppedWhileRunning { query_fails });
    let beginning =
        weighted(0.3).prop_map(|query_fails| SavepointEnd::DroppedWhileBeginning { query_fails });
    prop_oneof![3 => query, 2 => savepoint(beginning), 1 => savepoint(running)].boxed()
}

fn savepoint(end: impl Strategy<Value = SavepointEnd> + 'static) -> BoxedStrategy<Step> {
    (end, any::<bool>())
        .prop_map(|(end, ignores_error)| Step::Savepoint { end, ignores_error })
        .boxed()
}

fn beside() -> impl Strategy<Value = Beside> {
    let at = prop_oneof![1 => Just(0), 2 => 0..8_usize];
    prop_oneof![
        6 => Just(Beside::Nothing),
        6 => (second_caller(None), at).prop_map(|(request, at)| Beside::Latecomer { request, at }),
        3 => second_caller(Some(Step::Hold)).prop_map(Beside::Holder),
        1 => any::<bool>().prop_map(|commits| Beside::RowHolder { commits }),
        2 => (2..6_usize).prop_map(|at| Beside::Skew { at }),
    ]
}

/// It needs no other key than A, so it never waits in a cycle.
fn second_caller(last: Option<Step>) -> impl Strategy<Value = Request> {
    let of_kind = |has_own_transaction| {
        form(Place {
            depth: 0,
            has_own_transaction,
            is_shared: false,
        })
    };
    let form = prop_oneof![3 => of_kind(false), 1 => of_kind(true)];
    let step = prop_oneof![Just(Step::Write), Just(Step::Deposit)];
    let end = prop_oneof![5 => Just(End::Ok), 1 => Just(End::Err)];
    (caller(), form, step, end).prop_map(move |(caller, form, step, end)| {
        let steps = [step].into_iter().chain(last.clone()).collect();
        Request {
            caller: (form.lock != Lock::Transaction).then_some(caller),
            calls: vec![Call {
                form,
                key: Key::A,
                steps,
                end,
                is_in_savepoint: false,
            }],
            is_joined: false,
        }
    })
}
