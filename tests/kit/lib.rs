//! The test kit: real Redis servers, processes that can be killed, a network that can fail, and checks of what happened.
//!
//! | module | content |
//! |---|---|
//! | [`server`] | `redis-server` processes: start, kill, pause, restart on the same port; the commands that it executed |
//! | [`masters`] | several of them as a quorum |
//! | [`topology`] | servers with replicas: Sentinel, Cluster |
//! | [`postgres`] | PostgreSQL servers with the schema, replicas, and PgBouncer |
//! | [`fault`] | a proxy between client and server: delay, cut, black-hole, lose one reply; a link with timed faults |
//! | [`process`] | other processes that take locks |
//! | [`register`] | a server without faults, where functions record that they entered and left |
//! | [`calls`] | connect first, managers with which nothing expires, handoffs, functions that count their runs |
//! | [`lookups`] | the TTL of a key's result or mark |
//! | [`direct`] | a runtime's direct connection |
//! | [`silence`] | late renewals and stalls, which the suites try on each backend |
//! | [`rival`] | calls an annotated function while another caller tries to get the lock |
//! | [`history`], [`check`] | the recorded events, and their checks |
//! | [`chaos`] | long runs with a random schedule of faults: the schedule, the records, and their checks |
//! | [`tidy`], [`logs`] | checks at the end of every test: no keys left, no panics, no unexpected warnings |
//! | [`lockctl`], [`meters`] | the program for operators, and the metrics of this process |
//! | [`page`] | checks that a page's Rust blocks are the code that the tests run |
//! | [`joined`] | how many calls have joined a queue |
//! | [`wire`] | the names of the locks' keys, and the lock's commands |
//! | [`socket`] | blocking reads that survive a signal, and connections that end when they are dropped |
//! | [`memory`] | the memory of this process |
//! | [`timing`], [`stall`] | all durations of the tests, and pauses of the whole machine |

mod child;

pub mod calls;
pub mod chaos;
pub mod check;
pub mod direct;
pub mod fault;
pub mod history;
pub mod joined;
pub mod lockctl;
pub mod logs;
pub mod lookups;
pub mod masters;
pub mod memory;
pub mod meters;
pub mod page;
pub mod postgres;
pub mod process;
pub mod register;
pub mod rival;
pub mod server;
pub mod silence;
pub mod socket;
pub mod stall;
pub mod tidy;
pub mod timing;
pub mod topology;
pub mod wire;

pub use child::Child;
pub use server::RedisServer;
