//! The main loop of a child process: reads jobs from standard input and writes answers to standard output.

use std::collections::HashMap;
use std::io::{BufRead, Write};
use std::sync::Arc;

use super::{Answer, Job, Locks, Plan, Work};

/// The contenders of a program.
pub(crate) trait Program {
    type Locks: Locks;

    /// Connects the named contender to a server. Call this in the runtime that will use the contender.
    fn connect(who: &str, address: &str) -> impl Future<Output = Self::Locks>;

    /// Runs a critical section that is blocked or interrupted.
    fn end(who: &str, plan: Plan<'_>) -> Answer;
}

pub(crate) fn serve<P: Program>(runtime: &tokio::runtime::Runtime) {
    let mut connected = HashMap::new();
    for line in std::io::stdin().lock().lines() {
        let line = line.expect("the benchmark writes text");
        let job: Job = serde_json::from_str(&line).expect("the benchmark writes jobs");
        if let Work::End(ending) = job.work {
            let plan = Plan {
                ending,
                address: &job.address,
                key: &job.key,
                lease: job.length,
                callers: job.tasks,
                held: || {
                    let held = true;
                    say(&Answer {
                        held,
                        ..Answer::default()
                    });
                },
            };
            say(&P::end(&job.who, plan));
            continue;
        }
        let answer = runtime.block_on(async {
            let name = (job.who.clone(), job.address.clone());
            if !connected.contains_key(&name) {
                let locks = P::connect(&job.who, &job.address).await;
                connected.insert(name.clone(), Arc::new(locks));
            }
            let locks = connected.get(&name).expect("it has just been put there");
            super::run(Arc::clone(locks), &job).await
        });
        say(&answer);
    }
}

fn say(answer: &Answer) {
    let mut line = serde_json::to_string(answer).expect("plain data");
    line.push('\n');
    let mut out = std::io::stdout().lock();
    out.write_all(line.as_bytes()).expect("the benchmark reads");
    out.flush().expect("the benchmark reads");
}
