//! Pastes the Rust blocks of each page into a template, which has only what its reader already has.
//!
//! A line `// Paste: WORDS` stands for the shortest block that contains these words. For
//! `uses.rs.in`, the line of code in each row of the README's table of uses counts as a block.

mod blocks;
mod uses;

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let portuguese = "lockruntime/README.pt-BR.md";
    let service = [
        "lockruntime/src/docs/guide/service.md",
        "lockruntime/src/docs/errors.md",
    ];
    let testing = "lockruntime/src/docs/testing.md";
    paste(&["README.md"], find_programs, "readme.rs.in", "readme.rs")?;
    paste(&[portuguese], find_programs, "readme.rs.in", "pt_br.rs")?;
    paste(&service, find_programs, "service.rs.in", "service.rs")?;
    paste(&[testing], find_fixture, "fixture.rs.in", "fixture.rs")?;
    paste(&["README.md"], uses::find_code, "uses.rs.in", "uses.rs")
}

fn find_programs(page: &str) -> Vec<&str> {
    blocks::find_all(page)
        .filter(|block| !block.contains("/* … */"))
        .collect()
}

fn find_fixture(page: &str) -> Vec<&str> {
    blocks::find_all(page)
        .filter(|block| block.contains("fn install_test_locks"))
        .collect()
}

fn paste(
    pages: &[&str],
    find_blocks: fn(&str) -> Vec<&str>,
    template: &str,
    output: &str,
) -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={template}");
    let mut text = String::new();
    for page in pages {
        println!("cargo::rerun-if-changed=../../{page}");
        text.push_str(&fs::read_to_string(Path::new("../..").join(page))?);
    }
    let blocks = find_blocks(&text);

    let mut program = String::new();
    for line in fs::read_to_string(template)?.split_inclusive('\n') {
        if let Some(words) = line.trim().strip_prefix("// Paste: ") {
            let matching = blocks.iter().filter(|block| block.contains(words));
            let block = matching.min_by_key(|block| block.len());
            program.push_str(block.ok_or(format!("no block of {pages:?} has {words}"))?);
            program.push('\n');
        } else {
            program.push_str(line);
        }
    }
    if let Some(block) = blocks.iter().find(|block| !program.contains(*block)) {
        return Err(format!("{template} lacks this block of {pages:?}: {block}").into());
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join(output), program)?;
    Ok(())
}
