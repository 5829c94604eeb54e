//! Takes the service from the README, for the program `readme_service`.

use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=../../README.md");
    let readme = fs::read_to_string("../../README.md")?.replace('\r', "");
    let blocks = readme.split("```rust\n").skip(1).take(2);
    let code: String = blocks
        .filter_map(|block| block.split("```").next())
        .collect();
    let folder = env::var("OUT_DIR").map_err(io::Error::other)?;
    fs::write(format!("{folder}/readme.rs"), code)
}
