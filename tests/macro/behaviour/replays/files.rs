//! A replay test finds its file from every folder, and reads what a merge has made of it.

use std::process::Command;

use lockruntime::testing::Replay;
use lockruntime::{LockError, distributed_lock};
use serde_json::{Value, json};
use tests::server::Folder;

use super::samples::sample;
use super::{IN_CI, RECORDING, assert_fails, call_bank, file, read_file, replay};

/// Records on two branches, and keeps both sides of the conflict. As in git, that conflict lacks the
/// lines with which both files start and end.
async fn merge(ours: impl Future<Output = ()>, theirs: impl Future<Output = ()>) {
    let base = read_file();
    theirs.await;
    let theirs = read_file();
    std::fs::write(file(), base).unwrap();
    ours.await;
    let ours = read_file();

    let is_same = |(our, their): &(&str, &str)| our == their;
    let start = ours.lines().zip(theirs.lines()).take_while(is_same).count();
    let from_end = ours.lines().rev().zip(theirs.lines().rev());
    let end = ours.lines().count() - from_end.take_while(is_same).count();
    let lines = ours.lines().take(end).chain(theirs.lines().skip(start));
    std::fs::write(file(), Vec::from_iter(lines).join("\n") + "\n").unwrap();
}

async fn check(value: Value) {
    replay(value).check(sample::<Value>).await;
}

staged! { fn a_merge_of_two_new_values_keeps_both():
    RECORDING => {
        check(json!({ "id": 1 })).await;
        merge(check(json!({ "tax": 2 })), check(json!({ "fee": 3 }))).await;
        assert_eq!(read_file().matches("key: ").count(), 2, "the new forms share lines");
    }
    IN_CI => {
        check(json!({ "tax": 2 })).await;
        check(json!({ "fee": 3 })).await;

        std::fs::write(file(), read_file() + r#"reads as: {"fee":4}"#).unwrap();
        assert_fails(check(json!({ "tax": 2 })), &["line 23", r#"4 at "/fee""#]).await;
    }
}

staged! { fn a_merge_of_two_new_fingerprints_keeps_both():
    RECORDING => {
        #[distributed_lock(key = "invoice:1", once = "1h", on_interrupted = "run", fingerprint = cents)]
        async fn charge(cents: u8) -> Result<u8, LockError> {
            call_bank()
        }
        let check = async |cents| replay(1).check(async || charge(cents).await).await;
        replay(1).check(sample::<u8>).await;
        merge(check(1), check(2)).await;
        assert_eq!(read_file().matches("value: ").count(), 2, "the new forms share a value");

        assert_fails(check(1), &["from 2 to 1"]).await;
        assert_fails(check(2), &["from 1 to 2"]).await;
    }
}

/// Its file has no `ttl`.
#[tokio::test]
async fn a_relative_path_counts_from_the_package() {
    if std::env::var_os("REPLAY_STAGE").is_some() {
        let test = Replay::new("behaviour/replays/recorded.txt").returning(1);
        return test.check(sample::<u8>).await;
    }
    let elsewhere = Folder::new("replays");
    let workspace = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    for (folder, manifest) in [
        (workspace.as_ref(), None),
        (workspace.as_ref(), Some(elsewhere.path())),
        (elsewhere.path(), Some(env!("CARGO_MANIFEST_DIR").as_ref())),
    ] {
        let output = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "replays::files::a_relative_path_counts_from_the_package",
            ])
            .current_dir(folder)
            .env_remove("CARGO_MANIFEST_DIR")
            .envs(manifest.map(|folder| ("CARGO_MANIFEST_DIR", folder)))
            .envs([("REPLAY_STAGE", "0"), ("CI", "true")])
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.contains("ok. 1 passed"), "{folder:?}: {printed}");
    }
}

#[derive(serde::Serialize)]
enum Unnamed {
    #[serde(rename = "")]
    Empty,
    #[serde(rename = " ")]
    Blank,
}

#[distributed_lock(key = "invoice:1", once = "1h", on_interrupted = "run", fingerprint = kind)]
async fn charge_unnamed(kind: Unnamed) -> Result<u8, LockError> {
    call_bank()
}

staged! { fn a_fingerprint_that_shows_as_nothing_passes_its_own_recording():
    RECORDING => {
        replay(1).check(async || charge_unnamed(Unnamed::Empty).await).await;
    }
    IN_CI => {
        replay(1).check(async || charge_unnamed(Unnamed::Empty).await).await;
        let other = async || charge_unnamed(Unnamed::Blank).await;
        assert_fails(replay(1).check(other), &["fingerprint"]).await;
    }
}
