//! The replay test. It reads the environment, so each stage of a test runs in its own process.

/// Defines a test whose stages share a file. Each stage is its variables, and an async block.
macro_rules! staged {
    (fn $name:ident(): $($variables:expr => $body:block)*) => {
        #[tokio::test]
        async fn $name() {
            let Ok(stage) = std::env::var("REPLAY_STAGE") else {
                let path = concat!(module_path!(), "::", stringify!($name));
                return $crate::replays::run_stages(path, &[$($variables),*]);
            };
            let stages: Vec<futures_util::future::LocalBoxFuture<'_, ()>> = vec![$(Box::pin(async $body)),*];
            stages.into_iter().nth(stage.parse().unwrap()).unwrap().await;
            $crate::replays::assert_nothing_ran();
        }
    };
}

mod changes;
mod files;
mod repairs;
mod samples;
mod values;

use std::panic::AssertUnwindSafe;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use lockruntime::LockError;
use lockruntime::testing::Replay;
use serde::Serialize;
use tests::server::Folder;

type Variables = &'static [(&'static str, &'static str)];

const LOCALLY: Variables = &[];
const RECORDING: Variables = &[("LOCK_RECORD", "1")];
const IN_CI: Variables = &[("CI", "true")];

static HAS_RUN: AtomicBool = AtomicBool::new(false);

fn run_stages(path: &str, stages: &[Variables]) {
    let folder = Folder::new("replays");
    let (_crate, name) = path.split_once("::").unwrap();
    for (stage, variables) in stages.iter().enumerate() {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name])
            .env_remove("CI")
            .env_remove("LOCK_RECORD")
            .envs(variables.iter().copied())
            .env("RUST_BACKTRACE", "0")
            .env("REPLAY_STAGE", stage.to_string())
            .env("REPLAY_FILE", folder.path().join("new/charge.txt"))
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("ok. 1 passed"), "stage {stage}: {printed}");
    }
}

/// The body of every function.
fn call_bank<T>() -> Result<T, LockError> {
    HAS_RUN.store(true, Ordering::SeqCst);
    panic!("the function has run");
}

fn assert_nothing_ran() {
    assert!(!HAS_RUN.load(Ordering::SeqCst), "a function has run");
}

fn file() -> String {
    std::env::var("REPLAY_FILE").unwrap()
}

fn read_file() -> String {
    std::fs::read_to_string(file()).unwrap()
}

fn replay(value: impl Serialize) -> Replay {
    Replay::new(file()).returning(value)
}

async fn assert_fails(test: impl Future<Output = ()>, phrases: &[&str]) {
    let outcome = AssertUnwindSafe(test).catch_unwind().await;
    let panic = outcome.expect_err(&format!("the test should say {phrases:?}"));
    let message = panic.downcast::<String>().unwrap();
    for phrase in phrases {
        assert!(message.contains(phrase), "{phrase} isn't in: {message}");
    }
}
