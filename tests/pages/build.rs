//! Pastes the Rust blocks of each page into a template, which has only what its reader already has.
//!
//! A line `// Paste: WORDS` stands for the first block that contains these words.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let service = "lockruntime/src/docs/guide/service.md";
    paste("README.md", "readme.rs.in", "readme.rs")?;
    paste("lockruntime/README.pt-BR.md", "readme.rs.in", "pt_br.rs")?;
    paste(service, "service.rs.in", "service.rs")
}

fn paste(page: &str, template: &str, output: &str) -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../{page}");
    println!("cargo::rerun-if-changed={template}");
    let text = fs::read_to_string(Path::new("../..").join(page))?;
    let blocks: Vec<&str> = text
        .split("```")
        .filter_map(|part| Some(part.strip_prefix("rust")?.split_once('\n')?.1))
        .filter(|block| !block.contains("/* … */"))
        .collect();

    let mut program = String::new();
    for line in fs::read_to_string(template)?.split_inclusive('\n') {
        if let Some(words) = line.trim().strip_prefix("// Paste: ") {
            let block = blocks.iter().find(|block| block.contains(words));
            program.push_str(block.ok_or(format!("no block of {page} has {words}"))?);
        } else {
            program.push_str(line);
        }
    }
    if let Some(block) = blocks.iter().find(|block| !program.contains(*block)) {
        return Err(format!("{template} lacks this block of {page}: {block}").into());
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join(output), program)?;
    Ok(())
}
