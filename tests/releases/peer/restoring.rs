//! The commands that restore an invoice's receipt with `lockctl`, as an operator does.

use std::ffi::OsString;
use std::{env, fs, io, process, thread};

use lockruntime::cli::{self, Screen};
use serde_json::{Value, json};

/// User 1 has paid 990 cents.
const RECEIPT: &str = r#"{"payer":1,"number":7,"amount":{"cents":990,"currency":"Usd"}}"#;

/// Runs `lockctl record` with this option, on a file with one row.
pub(crate) fn record(id: &str, option: &str) -> Value {
    let file = env::temp_dir().join(format!("peer-{}.csv", process::id()));
    fs::write(&file, format!("id\treceipt\n{id}\t{RECEIPT}\n")).expect("a temporary file");
    let path = file.to_str().expect("a path in UTF-8");
    let options = ["--ttl=forever", option, "--write"];
    let answer = run_lockctl(&[["record", "invoice:<id>", path], options].concat());
    fs::remove_file(&file).expect("the same file");
    answer
}

pub(crate) fn resolve(id: &str) -> Value {
    run_lockctl(&["resolve", &format!("invoice:{id}"), "--done", RECEIPT])
}

/// Uses another thread, because `lockctl` has its own runtime.
pub(crate) fn run_lockctl(words: &[&str]) -> Value {
    let line: Vec<OsString> = ["lockctl"].iter().chain(words).map(Into::into).collect();
    let run = || cli::run(line, Screen::new(&mut io::sink(), &mut io::stderr()));
    let code = thread::spawn(run).join().expect("lockctl doesn't panic");
    assert_eq!(code, 0, "{words:?}");
    json!("written")
}
