//! A short program that ends in the way that its arguments name; see `hosts/exits.rs`.
//!
//! The arguments are the ending, the runtime, and `new` or `direct` for the connection. The locks
//! are at `LOCK_URL`, and those of a second manager at `OTHER_URL`. The program prints `ready` when
//! it holds its locks, and ends after a line on stdin.

#![expect(clippy::print_stdout, reason = "the test reads it")]

mod endings;
mod forks;
mod handlers;
mod hazards;
mod reports;

use std::error::Error;
use std::sync::Mutex;

use lockruntime::LockManagerBuilder;
use tests::calls;
use tokio::runtime::{Builder, Runtime};

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [ending, runtime, connection] = &*arguments else {
        panic!("the arguments are the ending, the runtime and the connection");
    };
    if ending == "fork" {
        return forks::run();
    }
    let mut runtime = match &**runtime {
        "current_thread" => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime: Runtime = runtime.enable_all().build()?;
    match ending.split_once(':') {
        Some(("hazard", name)) => hazards::run(name, &runtime),
        Some(("handler", name)) => handlers::run(name, &runtime),
        Some(("reports", name)) => reports::run(name, &runtime),
        _ => endings::run(ending, runtime, connection == "direct"),
    }
}

/// A manager with which nothing expires during a test.
fn builder(variable: &str) -> LockManagerBuilder {
    let url = std::env::var(variable).unwrap();
    calls::patient(tests::server::named_builder(&url))
}

/// Registers an exit handler. It runs before all that were registered earlier.
fn at_exit(handler: impl FnOnce() + Send + 'static) {
    static HANDLERS: Mutex<Vec<Box<dyn FnOnce() + Send>>> = Mutex::new(Vec::new());
    extern "C" fn run_newest() {
        let handler = HANDLERS.lock().unwrap().pop().unwrap();
        handler();
    }
    HANDLERS.lock().unwrap().push(Box::new(handler));
    #[expect(unsafe_code, reason = "the standard library has no exit hook")]
    let status = unsafe { libc::atexit(run_newest) };
    assert_eq!(status, 0);
}

fn await_test() {
    println!("ready");
    std::io::stdin().read_line(&mut String::new()).unwrap();
}
