//! The manual. Start with [`service`], which puts the lock on a handler. To pay once, continue with
//! [`payments`], or with [`pending`] if your bank answers later.
//!
//! | For | Pages |
//! |---|---|
//! | Tasks | [`service`], [`frameworks`], [`payments`], [`pending`], [`within`], [`transaction`], [`idempotency`], [`transfers`], [`background`], [`jobs`], [`leaders`], [`consumers`], [`shutdown`], [`fencing`], [`guards`], [`patterns`] |
//! | Reference | [`choosing`], [`settings`], [`time_limits`], [`once`], [`outcomes`], [`cancellation`], [`guarantees`], [`comparison`] |
//! | Backends | [`redis`], [`failover`], [`quorum`], [`managed`], [`postgres`] |
//! | Operations | [`operating`], [`hosts`], [`key_changes`], [`failures`], [`errors`], [`database`] |
//! | Internals | [`edge_cases`], [`connections`], [`server_replies`], [`wire`], [`review`] |
//!
//! To test your own code, see the `testing` module, behind the feature of that name.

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
    hosts: "hosts",
    key_changes: "guide/key_changes",
    failures: "failures",
    errors: "errors",
    database: "database",

    edge_cases: "edge_cases",
    connections: "connections",
    server_replies: "server_replies",
    wire: "wire",
    review: "review",
}

/// See [the limits of a shutdown](shutdown#limits).
pub mod shutdown_cases {}

// Released programs and their docs may link to these names.
macro_rules! moved {
    ($($name:ident: $note:literal,)*) => {$(
        #[doc(hidden)]
        #[deprecated(since = "0.1.4", note = $note)]
        pub mod $name {}
    )*};
}

moved! {
    cluster: "see `guide::failover`",
    faq: "see `guide::comparison`",
    leader: "see `guide::leaders`",
    memory: "see `guide::choosing`",
    migrating: "see `guide::comparison`",
    oncall: "see `guide::operating`",
    rights: "see `guide::redis`",
    sentinel: "see `guide::failover`",
    sharing: "see `guide::patterns`",
    transactions: "see `guide::edge_cases`",
}

#[cfg(test)]
mod tests;
