#![doc = concat!(include_str!("docs/links.md"), "\n", include_str!("docs/README.md"))]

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
