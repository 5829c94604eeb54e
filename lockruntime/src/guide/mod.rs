//! The manual. A plain lock needs two pages before its deploy:
//!
//! 1. [`service`] puts the lock on a handler.
//! 2. [`choosing`] sets its key and its limits.
//!
//! The rest is for looking things up. Try the common [`questions`] first.
//!
//! # Locking
//!
//! - [Recipes](self::recipes): single flight, a cache, a token refresh, a migration, an API limit
//! - [Other frameworks](self::frameworks): tonic, Rocket, GraphQL and more
//! - [Guards](self::guards): without the attribute, in a script, or for a WebSocket
//! - [Shared locks](self::patterns): semaphores, readers and writers
//! - [Fencing tokens](self::fencing): rejecting late writes
//! - [Testing](crate::testing): without a server
//!
//! # Paying once
//!
//! - [How not to pay twice](self::payments): start here
//! - [Banks that answer later](self::pending): "pending", refunds and withdrawals
//! - [`once`]: stored results in detail
//! - [Unknown outcomes](self::outcomes): after a timeout or a crash
//! - [`within`]: in your PostgreSQL transaction
//! - [`transaction`]: in one that we open
//! - [Retried HTTP requests](self::idempotency): the `Idempotency-Key` header
//! - [Transfers](self::transfers): locking two accounts
//!
//! # Background work
//!
//! - [Workers](self::background): setting up `main`
//! - [Scheduled jobs](self::jobs): once in each period
//! - [Leaders](self::leaders): electing one instance
//! - [Consumers](self::consumers): brokers, task queues and webhooks
//!
//! # Reference
//!
//! - [The attribute](crate::distributed_lock): every argument
//! - [Errors](self::errors): causes, statuses and fixes
//! - [Settings](self::settings): URLs and Cargo features
//! - [Time limits](self::time_limits): every default duration
//! - [Guarantees](self::guarantees): what you can rely on
//! - [Cancellation](self::cancellation): what stops a function
//! - [Alternatives](self::comparison): comparing and migrating
//!
//! # Backends
//!
//! - [Redis or Valkey](self::redis): one server
//! - [Sentinel and Cluster](self::failover): with failover
//! - [Managed Redis](self::managed): ElastiCache, Azure and others
//! - [Quorum](self::quorum): Redlock on independent servers
//! - [PostgreSQL](self::postgres): locks without Redis
//!
//! # Operations
//!
//! - [Runbook](self::operating): what to do about an alert or a log line
//! - [Two masters](self::two_masters): when instances lock on different servers
//! - [Metrics, alerts and events](self::monitoring): what your service reports
//! - [`lockctl` and the dashboard](self::lockctl): inspecting and releasing locks
//! - [Shutting down](self::shutdown): SIGTERM and deploys
//! - [Changing a running service](self::key_changes): new keys or backends
//! - [Failures](self::failures): what each backend survives
//! - [Where it runs](self::hosts): Lambda, snapshots, plugins, Python and Windows
//! - [SQL schema](self::database): migrations and permissions
//!
//! # Internals
//!
//! - [Reviewing this dependency](self::review): an audit path
//! - [Rare races](self::races): those that you can't prevent
//! - [Edge cases](self::edge_cases): transactions in detail
//! - [Connections](self::connections): slow or dead servers
//! - [Server replies](self::server_replies): which errors are temporary
//! - [Redis keys](self::wire): the stored format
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
                    include_str!("../docs/links.md"),
                    "\n",
                    include_str!(concat!("../docs/", $file, ".md"))
                )
            )]
            pub mod $name {}
        )*

        #[cfg(test)]
        const PAGES: &[(&str, &str)] = &[$((stringify!($name), $file)),*];
    };
}

pages! {
    service: "guide/service",
    recipes: "guide/recipes",
    frameworks: "guide/frameworks",
    payments: "guide/payments" if "axum",
    pending: "guide/pending",
    within: "guide/within" if "axum" && "sqlx-0_9",
    transaction: "guide/transaction" if "sqlx-0_9",
    idempotency: "guide/idempotency" if "axum" && "sqlx-0_9",
    transfers: "guide/transfers",
    background: "guide/background",
    jobs: "guide/jobs",
    leaders: "guide/leaders",
    consumers: "guide/consumers",
    shutdown: "guide/shutdown" if "axum",
    fencing: "guide/fencing" if "sqlx-0_9",
    guards: "guide/guards",
    patterns: "patterns",

    questions: "questions",
    choosing: "guide/choosing",
    settings: "settings",
    time_limits: "time_limits",
    once: "guide/once",
    outcomes: "guide/outcomes",
    cancellation: "guide/cancellation",
    guarantees: "guarantees",
    comparison: "comparison",

    redis: "backends/redis" if "redis",
    failover: "backends/failover",
    quorum: "backends/quorum",
    managed: "guide/managed",
    postgres: "backends/postgres",

    operating: "operating",
    two_masters: "two_masters",
    monitoring: "monitoring",
    lockctl: "lockctl",
    hosts: "hosts",
    key_changes: "guide/key_changes",
    failures: "failures",
    errors: "errors",
    database: "database",

    races: "races",
    edge_cases: "edge_cases",
    connections: "connections",
    server_replies: "server_replies",
    wire: "wire",
    review: "review",
}

#[cfg(test)]
mod tests;
