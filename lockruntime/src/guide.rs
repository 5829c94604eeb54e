//! The manual.
//!
//! # Before your first deploy
//!
//! For a plain lock, read:
//!
//! 1. [`service`], which puts the lock on a handler.
//! 2. [`choosing`], which sets its key and its limits.
//! 3. "Setting up" on the page of your backend: [Redis](self::redis#setting-up) or
//!    [PostgreSQL](self::postgres#setting-up).
//!
//! For payments, also read:
//!
//! 4. [`payments`], or [In a transaction](self::within) if a payment only writes to your own PostgreSQL.
//! 5. [`once`], which says what a retry gets after a timeout or a crash.
//! 6. [A payment with an unknown outcome](self::operating#a-payment-with-an-unknown-outcome), which
//!    your operators need.
//!
//! **All other pages are reference**, so only open one when you need it. Try the common
//! [`questions`] first.
//!
//! # Locking
//!
//! - [Recipes](self::recipes): single flight, a cache, a token refresh, a migration, an API limit
//! - [Other frameworks](self::frameworks): tonic, Rocket, GraphQL and more
//! - [Guards and fencing tokens](self::guards): locking without the attribute, and rejecting late writes
//! - [Shared locks](self::patterns): semaphores, readers and writers
//! - [Cancellation and shutdown](self::cancellation): disconnects, SIGTERM and deploys
//! - [Testing](crate::testing): without a server
//!
//! # Paying once
//!
//! - [How not to pay twice](self::payments): start here
//! - [`once` and unknown outcomes](self::once): stored results, timeouts and crashes
//! - [Results that last](self::lasting_results): changing your code, and reading, repairing, deleting and erasing
//! - [Banks that answer later](self::pending): a row for each payment, refunds and withdrawals
//! - [Retried HTTP requests](self::idempotency): the `Idempotency-Key` header
//! - [In a transaction](self::within): `within` and `transaction` in PostgreSQL
//! - [Transfers](self::transfers): locking two accounts
//!
//! # Background work
//!
//! - [Jobs and leaders](self::background): once in each period, or on one elected instance
//! - [Consumers](self::consumers): brokers, task queues and webhooks
//!
//! # Options, errors and guarantees
//!
//! - [The attribute](crate::distributed_lock): every argument
//! - [Errors](self::errors): causes, statuses and fixes
//! - [Settings and time limits](self::settings): URLs, Cargo features and every default duration
//! - [Guarantees](self::guarantees): what you can rely on, also when something fails
//! - [Transactions in detail](self::edge_cases): edge cases and failures
//! - [Alternatives](self::comparison): comparing and migrating
//! - [Reviewing this dependency](self::review): its size, its effects on your servers, and its tests
//!
//! # Backends
//!
//! - [Redis or Valkey](self::redis): one server, also a managed one
//! - [Sentinel and Cluster](self::failover): with failover
//! - [Quorum](self::quorum): Redlock on independent servers
//! - [PostgreSQL and its schema](self::postgres): locks without Redis, migrations and permissions
//!
//! # Operations
//!
//! - [Runbook](self::operating): what to do about an alert or a log line
//! - [Recovery](self::recovery): moving or restoring a backend, and bringing results back
//! - [Metrics, alerts and events](self::monitoring): what your service reports
//! - [`lockctl` and the dashboard](self::lockctl): inspecting and releasing locks
//! - [Changing a running service](self::key_changes): new keys or backends
//! - [Where it runs](self::hosts): Lambda, snapshots, plugins, Python and Windows
//!
//! # For contributors
//!
//! These documents aren't part of this crate. You find them in the folder `.github` of our
//! repository:
//!
//! - `AUDIT.md`: the functions and tests behind each promise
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
    recipes: "guide/recipes",
    frameworks: "guide/frameworks",
    payments: "guide/payments" if "axum",
    pending: "guide/pending",
    within: "guide/within" if "axum" && "sqlx-0_9",
    idempotency: "guide/idempotency" if "axum" && "sqlx-0_9",
    transfers: "guide/transfers",
    background: "guide/background",
    consumers: "guide/consumers",
    guards: "guide/guards" if "sqlx-0_9",
    patterns: "patterns",

    questions: "questions",
    choosing: "guide/choosing",
    settings: "settings",
    once: "guide/once",
    lasting_results: "guide/lasting_results",
    cancellation: "guide/cancellation" if "axum",
    guarantees: "guarantees",
    comparison: "comparison",

    redis: "backends/redis" if "redis",
    failover: "backends/failover",
    quorum: "backends/quorum",
    postgres: "backends/postgres",

    operating: "operating",
    recovery: "recovery",
    monitoring: "monitoring",
    lockctl: "lockctl",
    hosts: "hosts",
    key_changes: "guide/key_changes",
    errors: "errors",

    edge_cases: "edge_cases",
    review: "review",
}
