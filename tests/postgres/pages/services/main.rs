//! The services of the README and the guide, in one program that is linked once. Its argument
//! chooses the page's `main`.

#![expect(
    clippy::duplicate_mod,
    clippy::print_stdout,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "the pages are short, and two services have the same module"
)]

/// Includes a snippet that `build.rs` has extracted.
macro_rules! snippet {
    ($name:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $name, ".rs"));
    };
}

mod background;
mod elections;
mod layer;
mod ledger;
mod old_job;
mod routes;
mod steps;
mod transfers;
mod without_serve;

type Outcome = Result<(), Box<dyn std::error::Error>>;

mod readme_first {
    snippet!("readme_first");

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod on_axum {
    use crate::routes::{for_axum as routes, readme::handle as pay};

    snippet!("readme_main");

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod on_actix {
    use crate::routes::for_actix as routes;

    snippet!("actix_main");

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod scaled_axum {
    use crate::transfers::for_axum as routes;

    snippet!("scaled_axum_main");

    /// The tests use the README's route to see that the server has started.
    async fn pay() {}

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod scaled_actix {
    use crate::transfers::for_actix as routes;

    snippet!("scaled_actix_main");

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod within {
    use tests::tracing_subscriber;

    snippet!("within_alone");

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod within_after_readme {
    use tests::tracing_subscriber;

    snippet!("within_after_readme");

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

fn main() -> Outcome {
    let program = std::env::args().nth(1);
    if program
        .as_ref()
        .is_some_and(|name| name.starts_with("scaled_"))
    {
        tests::tracing_subscriber::fmt::init();
    }
    match program.as_deref() {
        Some("scaled_axum") => scaled_axum::MAIN(),
        Some("scaled_actix") => scaled_actix::MAIN(),
        Some("scaled_worker") => background::WORKER().map_err(|error| error as _),
        Some("without_serve") => without_serve::main(),
        Some("readme_first") => readme_first::MAIN(),
        Some("axum") => on_axum::MAIN(),
        Some("actix") => on_actix::MAIN(),
        Some("within") => within::MAIN(),
        Some("within_after_readme") => within_after_readme::MAIN(),
        other => Err(format!("there is no service {other:?}").into()),
    }
}
