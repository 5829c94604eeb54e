//! How the time to read a reply grows with its size. A server of our own answers `HELLO` with a large reply, and takes the time until the
//! manager sends its next request.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "the benchmark takes times and prints them"
)]

use std::error::Error;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::{Duration, Instant};

use lockruntime::LockManager;

const RUNS: usize = 5;

fn time_to_read(reply: &str) -> Result<Duration, Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let _locks = LockManager::from_url(&format!(
        "redis://{}?app=app&env=prod",
        listener.local_addr()?
    ))?;
    let (mut stream, _) = listener.accept()?;
    let mut request = [0; 64];
    let mut next_request = |stream: &mut dyn Read| match stream.read(&mut request)? {
        0 => Err::<(), Box<dyn Error>>("the manager refused the reply".into()),
        _ => Ok(()),
    };
    next_request(&mut stream)?;
    let start = Instant::now();
    stream.write_all(reply.as_bytes())?;
    next_request(&mut stream)?;
    Ok(start.elapsed())
}

fn shortest(reply: &str) -> Result<Duration, Box<dyn Error>> {
    (0..RUNS).try_fold(Duration::MAX, |best, _| Ok(best.min(time_to_read(reply)?)))
}

fn main() -> Result<(), Box<dyn Error>> {
    // This can't be an error, because `cargo bench -- --gate` passes the flag to every benchmark.
    if std::env::args().any(|argument| argument == "--gate") {
        eprintln!("replies: skipped, because it has no gate");
        return Ok(());
    }
    let string = |bytes: usize| format!("${bytes}\r\n{}\r\n", "x".repeat(bytes));
    let array = |values: usize| format!("*{values}\r\n{}", ":1\r\n".repeat(values));
    let nested = |arrays: usize| {
        let one = format!("{}:1\r\n", "*1\r\n".repeat(30));
        format!("*{arrays}\r\n{}", one.repeat(arrays))
    };
    for (what, small, large) in [
        ("a string of 5 MB", string(5_000_000), string(50_000_000)),
        ("20,000 values", array(20_000), array(200_000)),
        ("500 arrays of 30 levels", nested(500), nested(5_000)),
    ] {
        let (small, large) = (shortest(&small)?, shortest(&large)?);
        let ratio = large.div_duration_f64(small);
        println!("{what}: {small:.1?}; ten times as much takes {ratio:.1} times as long");
    }
    Ok(())
}
