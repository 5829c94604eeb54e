//! The manual.
//!
//! # Start here
//!
//! Read these six pages in order. The first three are all that a mutex needs, and the others add
//! payments.
//!
//! 1. [Lock a function](self::service) puts a lock on a handler.
//! 2. [Choose and set up a backend](self::choosing) shares that lock between your instances.
//! 3. [Disconnects and deploys](self::cancellation) keeps a handler from being stopped halfway.
//! 4. [Pay once](self::payments) builds a payment that survives retries and timeouts.
//! 5. [Retries and unknown outcomes](self::once) settles a payment after a timeout.
//! 6. [Exactly once in a transaction](self::within) commits a result together with your rows.
//!
//! Only open the other pages when you need them.
//!
//! # Questions
//!
//! | Question | Answer |
//! |---|---|
//! | Why did my function run twice? | A lock only makes calls take turns, so [add `once`](self::payments#charge-once). With `once`, see [a second run](self::guarantees#a-second-run-with-once) |
//! | Does the lock expire if my function is slow, or my process crashes? | [The lease](self::choosing#the-lease) |
//! | How do I give up instead of waiting, like `tryLock`? | [Queue, reject or skip](self::service#queue-reject-or-skip) |
//! | Can two instances ever hold the same lock? | [What is not guaranteed](self::guarantees#what-is-not-guaranteed) |
//! | Is the lock reentrant, and can it deadlock? | [Nested calls](self::guarantees#nested-calls) and [several keys](self::guarantees#several-keys) |
//! | Does my database transaction go inside the lock? | [What goes inside the lock](self::service#what-goes-inside-the-lock) |
//! | What happens while the backend is down, or fails over? | [What a failure does](self::guarantees#what-a-failure-does) |
//! | Why does my first payment on Redis fail? | [Declaring a server](self::redis#declaring-a-server) |
//! | Why does every retry get a 409? | [A payment with an unknown outcome](self::operating#a-payment-with-an-unknown-outcome) |
//! | Who holds this lock, and how do I force it open? | [Looking at a lock](self::operating#looking-at-a-lock) |
//!
//! # Tasks
//!
//! - [Recipes](self::recipes): a cache, a token refresh, a migration, a semaphore, readers and
//!   writers, a transfer, a script
//! - [Scheduled jobs](self::jobs): cron and fixed intervals, attempts, a job's status, and running it
//!   now
//! - [Leaders and consumers](self::background): elections, brokers and task queues
//! - [Other frameworks and hosts](self::frameworks): tonic, Rocket, GraphQL, WebSockets, AWS
//!   Lambda, your own library
//! - [Pay, cancel and expire](self::orders): an order that must not be cancelled while it may be paid
//! - [Banks that answer later](self::pending): "pending" answers, refunds and balances
//! - [Retried HTTP requests](self::idempotency): the `Idempotency-Key` header
//! - [Results that last](self::lasting_results): reading, repairing, deleting and erasing stored
//!   results
//! - [Changing a running service](self::key_changes): a new key, fingerprint or backend
//!
//! # Operations
//!
//! - [Runbook](self::operating): what to do about each alert, and `lockctl`
//! - [Recovery](self::recovery): an empty Redis, a restored PostgreSQL, a move, and two masters
//! - [Metrics, alerts and events](self::monitoring): what your service reports
//! - The backends: [PostgreSQL](self::postgres), [Redis or Valkey](self::redis), [Sentinel and
//!   Cluster](self::failover), and [a quorum](self::quorum)
//!
//! # Reference
//!
//! - [Guarantees](self::guarantees): what you can rely on, also when something fails
//! - [Errors](self::errors): causes, statuses and fixes
//! - [Settings and time limits](self::settings): URLs, Cargo features and every default duration
//! - [Alternatives](self::comparison): when you need no lock, and how to switch from another one
//! - The API's documentation has the details of each item, above all [the
//!   attribute](crate::distributed_lock), [`within`](crate::within),
//!   [`transaction`](crate::transaction) and [testing](crate::testing). Also see `LockGuard`,
//!   `FencingToken`, `serve` and, for a readiness probe, `health`
//!
//! # Terms
//!
//! | Term | Meaning |
//! |---|---|
//! | Key | The name of a lock, such as `boleto:42` |
//! | Backend | Where the locks are kept: Redis, PostgreSQL or memory |
//! | Manager | Your process's client for the backend, a `LockManager` |
//! | Lease | How long a lock lasts unless it is renewed |
//! | Watchdog | The manager's thread, which renews leases |
//! | Guard | A value that holds a lock until you drop it |
//! | Fencing token | A number that grows with each holder, so that your database can reject an older one |
//! | Budget | The longest time that a shutdown may take |
//! | Replay | The stored result that `once` gives to a retry |
//! | Payment | A call with `once` and `on_interrupted = "refuse"`, which must never run twice, whatever its work is |
//! | Fingerprint | A hash of the data that a retry must not change, such as an amount |
//! | Effect | A step, such as a charge, after which an error leaves a mark |
//! | Mark | The record of an attempt whose outcome is unknown |
//! | Declaration | The key with which an operator says that a Redis is the right one for payments |
//! | Claim | The record in a transaction that a function has started, which its result replaces |
//!
//! # For contributors
//!
//! These documents aren't part of this crate. You find them in the folder `.github` of our
//! repository:
//!
//! - `AUDIT.md`: what the library does to your servers, how it is tested, and the code behind each
//!   promise
//! - `PROTOCOL.md`: what the library stores in Redis
//! - `CONNECTIONS.md`: how the manager tells a slow server from a dead connection
//! - `RARE_CASES.md`: the remaining exceptions to the guarantees
//!
//! # Examples
//!
//! The programs that these pages name aren't part of this crate. You find them in the folder
//! `examples` of our repository, whose `README.md` says how to run each.

// A page links to another page or to an item by a label. The page's own definitions of these labels lead to files, for those who
// read it in the repository. Rustdoc takes those of `links.md`, because they come first.
macro_rules! pages {
    ($($name:ident: $file:literal $(if $($feature:literal)&&+)?,)*) => {
        $(
            // Some pages' examples only compile with a feature. The condition is on the text,
            // because docs.rs would show a `cfg` on the module as a required feature.
            #[cfg_attr(
                any(not(doctest), all($($(feature = $feature),+)?)),
                doc = concat!(
                    include_str!("docs/links.md"),
                    "\n",
                    include_str!(concat!("docs/", $file, ".md"))
                )
            )]
            pub mod $name {}
        )*
    };
}

pages! {
    service: "guide/service",
    choosing: "guide/choosing",
    cancellation: "guide/cancellation" if "axum",
    payments: "guide/payments" if "axum",
    once: "guide/once",
    within: "guide/within" if "axum" && "sqlx-0_9",

    recipes: "guide/recipes",
    orders: "guide/orders",
    jobs: "guide/jobs" if "cron" && "testing" && "web",
    background: "guide/background",
    frameworks: "guide/frameworks",
    pending: "guide/pending",
    idempotency: "guide/idempotency" if "axum" && "sqlx-0_9",
    lasting_results: "guide/lasting_results",
    key_changes: "guide/key_changes",

    operating: "operating",
    recovery: "recovery",
    monitoring: "monitoring",
    postgres: "backends/postgres",
    redis: "backends/redis" if "redis",
    failover: "backends/failover",
    quorum: "backends/quorum",

    guarantees: "guarantees",
    errors: "errors",
    settings: "settings",
    comparison: "comparison",
}
