//! The services of the README and the guide, in one program that is linked once. Its argument
//! chooses the page's `main`.

#![expect(clippy::print_stdout, unreachable_pub, reason = "the pages are short")]

mod background;
mod elections;
#[path = "../code/is_outage.rs"]
mod is_outage;
mod ledger;
mod on_actix;
mod on_axum;
mod payments;
mod readme;
mod readme_turns;
mod routes;
mod steps;
mod transfers;
mod within;
mod within_after_readme;
mod worker;

type Outcome = Result<(), Box<dyn std::error::Error>>;

fn main() -> Outcome {
    match std::env::args().nth(1).as_deref() {
        Some("readme_turns") => readme_turns::main(),
        Some("readme_first" | "readme_job") => readme::main(),
        Some("readme_with_log") => {
            tracing_subscriber::fmt::init();
            readme::main()
        }
        Some("readme_once") => on_axum::run(|_| axum::Router::new(), readme::once::pay),
        Some("axum") => on_axum::run(routes::for_axum, on_axum::pay),
        Some("actix") => on_actix::run(routes::for_actix),
        Some("within") => within::main(),
        Some("within_after_readme") => within_after_readme::main(),
        Some("scaled_axum") => {
            tracing_subscriber::fmt::init();
            // The tests only use the README's route to see that the server has started.
            on_axum::run(transfers::for_axum, async || ())
        }
        Some("scaled_actix") => {
            tracing_subscriber::fmt::init();
            on_actix::run(transfers::for_actix)
        }
        Some("scaled_worker") => worker::main().map_err(|error| error as _),
        other => Err(format!("there is no service {other:?}").into()),
    }
}
