//! Compares the real scripts with the model's server functions, on a real server. After each of many random steps both must have given the same
//! reply, and have the same owner, queue, presences and expiries.

mod real;

use proptest::prelude::*;
use proptest::test_runner::{Config as Cases, TestRunner};
use tests::server::Raw;
use tests::{RedisServer, timing};

use crate::rules::{Config, NONE};
use crate::server::{Acquire, Acquired, HeartbeatReply, Number, Process, Released, Server, Ticket};
use real::{Real, Stored};

/// Stands for the ticket that has the lock.
const OWNER: Ticket = u8::MAX;
/// How many dead tickets the scripts remove at once.
const DROPS: usize = 64;

#[derive(Clone, Debug)]
enum Step {
    Acquire {
        ticket: Ticket,
        age: u8,
        queues: bool,
        max_waiters: Option<usize>,
    },
    Heartbeat(Process),
    /// With the newest number or one `back` from it. `many`: by the script that renews many locks.
    Renew {
        ticket: Ticket,
        back: Number,
        lease: u8,
        many: bool,
    },
    Release(Ticket),
    Keep(Ticket, u8),
    Withdraw(Ticket),
    Tick,
    LoseData,
    LoseRecord,
    /// What is needed to give the lock to the tickets in the queue.
    LoseWaiting,
    LosePresence,
    LoseNumber,
}

#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Acquired(Acquired),
    Heartbeat(HeartbeatReply),
    Renewed(bool),
    Released(Released),
    None,
}

/// Model and server side by side.
struct Pair<'a> {
    c: Config,
    model: Server,
    real: Real<'a>,
    messages: Raw,
    received: usize,
}

impl<'a> Pair<'a> {
    fn new(raw: &'a Raw, messages: Raw, tickets: &[Process]) -> Self {
        let c = Config::new(tickets, NONE)
            .times(|times| (times.drops, times.queue_expires) = (DROPS, true));
        messages.run::<()>(&["PSUBSCRIBE", real::ALL_CHANNELS]);
        Self {
            model: Server::new(&c),
            real: Real::new(raw),
            c,
            messages,
            received: 0,
        }
    }

    fn step(&mut self, step: &Step) {
        let c = &self.c;
        let owner = self.model.owner;
        let who = |ticket| match owner {
            Some(owner) if ticket == OWNER => owner.ticket,
            None if ticket == OWNER => 0,
            _ => ticket,
        };
        let (model, real) = (&mut self.model, &mut self.real);
        let mut parts = Vec::new();
        let expected = match *step {
            Step::Acquire {
                ticket,
                age,
                queues,
                max_waiters,
            } => {
                let request = Acquire {
                    ticket: who(ticket),
                    age,
                    queues,
                    max_waiters,
                    presence: c.times.presence,
                };
                parts = real.acquire(c, request);
                Reply::Acquired(model.acquire(c, request))
            }
            Step::Heartbeat(process) => {
                let presence = c.times.presence;
                parts = real.heartbeat(process, presence);
                Reply::Heartbeat(model.heartbeat(c, process, presence))
            }
            Step::Renew {
                ticket,
                back,
                lease,
                many,
            } => {
                let newest = match owner {
                    Some(owner) if ticket == OWNER => owner.token,
                    _ => model.last,
                };
                let (ticket, token) = (who(ticket), newest.saturating_sub(back));
                parts = real.renew(c, ticket, token, lease, many);
                Reply::Renewed(model.renew(&c.rules, ticket, token, lease))
            }
            Step::Release(ticket) => {
                parts = real.release(c, who(ticket), None);
                Reply::Released(model.release(c, who(ticket)))
            }
            Step::Keep(ticket, keep) => {
                parts = real.release(c, who(ticket), Some(keep));
                Reply::Released(model.keep(who(ticket), keep))
            }
            Step::Withdraw(ticket) => {
                parts = real.withdraw(c, who(ticket));
                Reply::Released(model.withdraw(c, who(ticket)))
            }
            Step::Tick => {
                model.tick();
                real.tick();
                Reply::None
            }
            Step::LoseData => {
                model.lose_data(&c.rules);
                real.lose_data();
                Reply::None
            }
            Step::LoseRecord => {
                model.owner = None;
                real.lose(real::RECORD);
                Reply::None
            }
            Step::LoseWaiting => {
                let queue = model.queue.iter_mut();
                queue.for_each(|waiter| waiter.is_whole = false);
                real.lose(real::WAITING);
                Reply::None
            }
            Step::LosePresence => {
                model.present.fill(0);
                real.lose(real::PRESENCE);
                Reply::None
            }
            Step::LoseNumber => {
                // the next number comes from the clock
                real.lose(real::NUMBER);
                Reply::None
            }
        };
        self.compare();
        let real = &mut self.real;
        let reply = match expected {
            Reply::Acquired(_) => Reply::Acquired(real.acquired(&parts)),
            Reply::Heartbeat(_) => Reply::Heartbeat(real.heartbeat_reply(&parts)),
            Reply::Renewed(_) => Reply::Renewed(parts == ["1"]),
            Reply::Released(_) => Reply::Released(real.released(&parts)),
            Reply::None => Reply::None,
        };
        assert_eq!(
            reply, expected,
            "{step:?}: the script's reply, then the model's"
        );
        self.receive();
    }

    fn compare(&mut self) {
        let stored = self.real.stored(&self.c);
        let model = &self.model;
        // numbers are met in the order in which they were given out
        let mut numbers: Vec<(Number, u64)> = Vec::new();
        let both = model.queue.iter().zip(&stored.queue);
        numbers.extend(both.map(|(waiter, there)| (waiter.number, there.number)));
        let both = model.owner.iter().zip(&stored.owner);
        numbers.extend(both.map(|(owner, there)| (owner.token, there.1)));
        numbers.sort_unstable();
        for (number, there) in numbers {
            let met = self.real.number(&there.to_string());
            assert_eq!(met, number, "{there} has another place among all numbers");
        }
        let queue = model.queue.iter().zip(&stored.queue);
        let expected = Stored {
            owner: model.owner.map(|owner| {
                let token = stored.owner.map_or(0, |there| there.1);
                (owner.ticket, token, i64::from(owner.left))
            }),
            queue: queue
                .map(|(waiter, there)| real::Waiter {
                    ticket: waiter.ticket,
                    number: there.number,
                    is_whole: waiter.is_whole,
                })
                .collect(),
            queue_length: model.queue.len(),
            queue_left: i64::from(model.queue_left),
            present: model.present.iter().copied().map(i64::from).collect(),
        };
        assert_eq!(stored, expected, "what the server has, then the model");
    }

    /// Every message of the model arrives, in order, and no other.
    fn receive(&mut self) {
        while self.received < self.model.messages.len() {
            let message = self.messages.next_message();
            let words: String = message.get_payload().unwrap();
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            let handoff = self.real.handoff(&words);
            let expected = self.model.messages[self.received];
            assert_eq!(handoff, expected, "the message, then the model's");
            let channel = real::channel(self.c.process(handoff.ticket));
            assert_eq!(message.get_channel_name(), channel);
            self.received += 1;
        }
    }
}

fn any_step() -> impl Strategy<Value = Step> {
    let ticket = prop_oneof![6 => 0_u8..6, 1 => Just(OWNER)];
    let max_waiters = prop::option::weighted(0.3, 0_usize..4);
    let queues = prop::bool::weighted(0.85);
    let acquire = (ticket.clone(), 0_u8..3, queues, max_waiters).prop_map(
        |(ticket, age, queues, max_waiters)| Step::Acquire {
            ticket,
            age,
            queues,
            max_waiters,
        },
    );
    let heartbeat = (0_u8..3).prop_map(Step::Heartbeat);
    let keep = (ticket.clone(), 1_u8..6).prop_map(|(ticket, keep)| Step::Keep(ticket, keep));
    let renew = (ticket.clone(), 0_u16..3, 1_u8..6, prop::bool::ANY).prop_map(
        |(ticket, back, lease, many)| Step::Renew {
            ticket,
            back,
            lease,
            many,
        },
    );
    prop_oneof![
        12 => acquire,
        6 => heartbeat,
        3 => renew,
        6 => ticket.clone().prop_map(Step::Release),
        2 => keep,
        3 => ticket.prop_map(Step::Withdraw),
        6 => Just(Step::Tick),
        1 => prop_oneof![
            Just(Step::LoseData),
            Just(Step::LoseRecord),
            Just(Step::LoseWaiting),
            Just(Step::LosePresence),
            Just(Step::LoseNumber),
        ],
    ]
}

#[test]
fn scripts_do_what_the_model_does() {
    let server = RedisServer::start();
    let raw = server.raw();
    let cases = Cases {
        cases: if timing::is_long() { 2_000 } else { 200 },
        failure_persistence: None,
        max_shrink_time: 20_000,
        ..Cases::default()
    };
    TestRunner::new(cases)
        .run(&prop::collection::vec(any_step(), 1..60), |steps| {
            let mut pair = Pair::new(&raw, server.raw(), &[0, 0, 0, 1, 1, 2]);
            steps.iter().for_each(|step| pair.step(step));
            Ok(())
        })
        .unwrap_or_else(|failure| panic!("{failure}"));
}

/// With about as many dead tickets in front as one request removes.
#[test]
fn scripts_remove_as_many_dead_tickets_as_the_model_does() {
    const ALIVE: Ticket = 100;
    const NEW: Ticket = 101;
    let acquire = |ticket, queues| Step::Acquire {
        ticket,
        age: 0,
        queues,
        max_waiters: None,
    };
    let last = [
        acquire(NEW, true),
        acquire(NEW, false),
        Step::Heartbeat(2),
        Step::Release(0),
        Step::Withdraw(0),
    ];
    // 0 has the lock, the next ones are of one process that dies
    let mut tickets = vec![1; 103];
    (tickets[0], tickets[100], tickets[101], tickets[102]) = (0, 2, 3, 3);
    let server = RedisServer::start();
    let raw = server.raw();
    for dead in [63, 64, 65] {
        for (lives, last) in [false, true]
            .iter()
            .flat_map(|lives| last.iter().map(move |last| (*lives, last)))
        {
            let mut pair = Pair::new(&raw, server.raw(), &tickets);
            let mut steps: Vec<Step> = (0..=dead).map(|ticket| acquire(ticket, true)).collect();
            steps.extend([Step::Tick, Step::Tick]);
            steps.extend(lives.then(|| acquire(ALIVE, true)));
            steps.push(Step::Tick);
            // a release needs a lock that is still held; all other requests find it free
            if !matches!(last, Step::Release(_) | Step::Withdraw(_)) {
                steps.push(Step::Tick);
            }
            steps.extend([last.clone(), last.clone(), last.clone()]);
            steps.extend([acquire(NEW + 1, true), acquire(NEW + 1, true)]);
            steps.iter().for_each(|step| pair.step(step));
        }
    }
}

/// A request that was sent before the process raised its presence may be executed after one that was sent later.
#[test]
fn late_request_shortens_no_presence() {
    let server = RedisServer::start();
    let raw = server.raw();
    let c = Config::new(&[0, 1], NONE);
    let real = Real::new(&raw);
    let acquire = |ticket, presence| {
        let request = Acquire {
            ticket,
            age: 0,
            queues: true,
            max_waiters: None,
            presence,
        };
        real.acquire(&c, request);
        real.stored(&c).present
    };
    acquire(0, 3);
    assert_eq!(acquire(1, 5), [0, 5]);
    assert_eq!(acquire(1, 3), [0, 5]);
}
