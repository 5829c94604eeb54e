//! Compiles the text of the main pages, as a reader pastes it. See `build.rs`.

#![cfg(test)]
#![expect(dead_code, reason = "other suites run these programs")]

mod dependencies;
mod fixture;
mod last_edit;
mod patterns;
mod rate_limit;
mod replays;
mod uses;

#[expect(clippy::print_stdout, reason = "the reader watches the terminal")]
mod readme {
    include!(concat!(env!("OUT_DIR"), "/readme.rs"));
}

#[expect(clippy::print_stdout, reason = "the reader watches the terminal")]
mod readme_in_portuguese {
    include!(concat!(env!("OUT_DIR"), "/pt_br.rs"));
}

mod table_of_uses {
    include!(concat!(env!("OUT_DIR"), "/uses.rs"));
}

mod service {
    include!(concat!(env!("OUT_DIR"), "/service.rs"));
}

mod page_on_testing {
    include!(concat!(env!("OUT_DIR"), "/fixture.rs"));
}
