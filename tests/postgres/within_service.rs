//! The service of the guide to `within`, unchanged. With `LOCK_URL`, it is the README's service with the changes that the guide names.
//! Both are one program, which is linked once.

#![expect(
    clippy::duplicate_mod,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "the guide is short, and both services have its module"
)]

type Outcome = Result<(), Box<dyn std::error::Error>>;

mod alone {
    use tests::tracing_subscriber;

    include!(concat!(env!("OUT_DIR"), "/within_alone.rs"));

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

mod after_readme {
    use tests::tracing_subscriber;

    include!(concat!(env!("OUT_DIR"), "/within_after_readme.rs"));

    pub(super) const MAIN: fn() -> super::Outcome = main;
}

fn main() -> Outcome {
    match std::env::var_os("LOCK_URL") {
        Some(_) => after_readme::MAIN(),
        None => alone::MAIN(),
    }
}
