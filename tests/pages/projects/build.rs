//! Follows the guide as its reader does, and pastes its Rust blocks into the files of a new project.

#[path = "../blocks.rs"]
mod blocks;

use std::error::Error;
use std::path::Path;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    match env::var("CARGO_PKG_NAME")?.as_str() {
        "project_actix" => write_actix_service(),
        "project_axum" => write_axum_service(),
        "project_consumer" => write_consumer(),
        name => Err(format!("no page describes {name}").into()),
    }
}

fn write_actix_service() -> Result<()> {
    write_payment("", &[])?;
    write("routes.rs", &copy_example("actix_routes.rs")?)?;
    let main = copy("payments", &["async fn main"])?.replace("tokio::main", "actix_web::main");
    let (start, _) = main.split_once("let layer").ok_or("no line has `layer`")?;
    let end = copy("payments", &["HttpServer::new"])?;
    write("main.rs", &format!("{start}{end}}}"))
}

/// This one also gets the replay test, the lookup, and the reconciling job that needs that.
fn write_axum_service() -> Result<()> {
    write_payment(&copy("once", &["fn find_charge"])?, &["Replay::new"])?;
    write("axum_routes.rs", &copy("payments", &["pub fn routes"])?)?;
    write("reconcile.rs", &copy_example("reconcile.rs")?)?;
    write("main.rs", &copy_example("axum_main.rs")?)
}

fn write_payment(lookup: &str, more_tests: &[&str]) -> Result<()> {
    write(
        "bank.rs",
        &(copy("payments", &["pub struct Bank"])? + lookup),
    )?;
    let blocks = ["enum PayError", "fn charge_once", "fn pay(", "tokio::test"];
    write(
        "payments.rs",
        &copy("payments", &[&blocks, more_tests].concat())?,
    )
}

fn write_consumer() -> Result<()> {
    let main = copy("background", &["fn main"])?;
    let job = main.lines().find(|line| line.contains("let worker"));
    let recipe = "examples/recipes/consumer_loop.md";
    let worker = copy_from(recipe, &["let worker"])?;
    let main = main.replace(job.ok_or("no line has `worker`")?, &worker);
    let handler = copy("background", &["fn handle(message", "fn is_outage"])?;
    let consumer = copy_from(recipe, &["fn consume", "struct Queue"])?;
    write("main.rs", &(main + &handler + &consumer))
}

fn copy(guide: &str, texts: &[&str]) -> Result<String> {
    copy_from(&format!("lockruntime/src/docs/guide/{guide}.md"), texts)
}

/// For each of these texts, takes the first block of the page that contains it.
fn copy_from(page: &str, texts: &[&str]) -> Result<String> {
    let path = format!("../../../../{page}");
    println!("cargo::rerun-if-changed={path}");
    let markdown = fs::read_to_string(path)?;
    let mut code = String::new();
    for text in texts {
        let block = blocks::find_all(&markdown).find(|block| block.contains(text));
        code.push_str(block.ok_or(format!("no block of {page} has {text}"))?);
    }
    Ok(code)
}

/// Takes a file of `examples/boletos`, without the inner attributes that `include!` rejects.
fn copy_example(file: &str) -> Result<String> {
    let path = format!("../../../../examples/boletos/{file}");
    println!("cargo::rerun-if-changed={path}");
    let source = fs::read_to_string(path)?;
    let lines = source.split_inclusive('\n');
    let is_inner = |line: &str| line.starts_with("//!") || line.starts_with("#![");
    Ok(lines.filter(|line| !is_inner(line)).collect())
}

fn write(file: &str, code: &str) -> Result<()> {
    let path = Path::new(&env::var("OUT_DIR")?).join(file);
    Ok(fs::write(path, code)?)
}
