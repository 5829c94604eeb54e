//! The payments guide's `lockctl` commands, taken from its text, against its own payment.

use std::time::Duration;

use examples::{Behavior, FakeBank};
use lockruntime::LockError;
use tests::lockctl::{Output, lockctl};
use tests::{RedisServer, timing};

use crate::bank::Bank;
use crate::payments::{PayError, pay};

const PAGE: &str = include_str!("../../lockruntime/src/docs/guide/payments.md");

/// Runs the page's command that has this flag, with each `(old, new)` text replaced.
pub(super) async fn run_page_command(url: &str, flag: &str, edits: &[(&str, &str)]) -> Output {
    let mut commands = PAGE.lines().filter_map(|it| it.strip_prefix("$ lockctl "));
    let mut command = commands.find(|it| it.contains(flag)).unwrap().to_owned();
    for (old, new) in edits {
        assert!(command.contains(old), "{command}");
        command = command.replace(old, new);
    }
    let url = url.to_owned();
    let run = move || {
        let mut words = Vec::new();
        for (part, is_quoted) in command.split('\'').zip([false, true, false]) {
            if is_quoted {
                words.push(part);
            } else {
                words.extend(part.split_whitespace());
            }
        }
        lockctl(&url, &words)
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

/// Returns each marked boleto's key, and the time when its mark expires.
pub(super) async fn list_marks(url: &str) -> Vec<(String, String)> {
    #[derive(serde::Deserialize)]
    struct List {
        keys: Vec<Entry>,
    }
    #[derive(serde::Deserialize)]
    struct Entry {
        key: String,
        #[serde(rename = "expiresAt")]
        expires_at: String,
    }

    let output = run_page_command(url, "--interrupted", &[("ls", "ls boleto:* --json")]).await;
    let list: List = serde_json::from_value(output.json()).unwrap();
    list.keys
        .into_iter()
        .map(|it| (it.key, it.expires_at))
        .collect()
}

async fn start_bank() -> (FakeBank, Bank) {
    let fake = FakeBank::start("127.0.0.1:0", Duration::ZERO)
        .await
        .unwrap();
    let bank = Bank::new(fake.url(), timing::timeout()).unwrap();
    (fake, bank)
}

async fn wait_for_charge(fake: &FakeBank) {
    let has_charged = || !fake.charges_of(42).is_empty();
    timing::until("it charges", timing::timeout(), has_charged).await;
}

#[tokio::test]
async fn an_outdated_not_done_keeps_the_mark_of_a_newer_attempt() {
    let redis = RedisServer::start_durable();
    let url = redis.url();
    let locks = redis.manager();
    let (fake, bank) = start_bank().await;
    fake.plan(Behavior::Fail);
    locks.scope(pay(&bank, 42, 990)).await.unwrap_err();
    let (_, seen) = list_marks(&url).await.remove(0);
    // Two operators wait for late requests, which takes longer than the tolerance of `--expires`.
    timing::pass(Duration::from_secs(4)).await;
    let free = async || run_page_command(&url, "--not-done", &[("TIME", &seen)]).await;
    assert_eq!(free().await.code, 0);

    fake.plan(Behavior::ChargeLate);
    locks.scope(pay(&bank, 42, 990)).await.unwrap_err();
    wait_for_charge(&fake).await;
    assert_eq!(free().await.code, 3);
    assert!(list_marks(&url).await.remove(0).1 > seen);
    let retry = locks.scope(pay(&bank, 42, 990)).await;
    assert!(matches!(
        retry,
        Err(PayError::Lock(LockError::Interrupted { .. }))
    ));
    assert_eq!(fake.charges_of(42).len(), 1);
}

#[tokio::test]
async fn a_mistyped_receipt_is_replaced_without_a_second_charge() {
    let redis = RedisServer::start_durable();
    let locks = redis.manager();
    let (fake, bank) = start_bank().await;
    fake.plan(Behavior::ChargeLate);
    locks.scope(pay(&bank, 42, 990)).await.unwrap_err();
    wait_for_charge(&fake).await;

    let (_, expires) = list_marks(&redis.url()).await.remove(0);
    let edits = [("cents", "cent"), ("TIME", &*expires)];
    let typo = run_page_command(&redis.url(), "--done", &edits).await;
    assert_eq!(typo.code, 0, "{typo:?}");
    let retry = locks.scope(pay(&bank, 42, 990)).await;
    assert!(matches!(
        retry,
        Err(PayError::Lock(LockError::NoResult { .. }))
    ));

    let repair = run_page_command(&redis.url(), "--done", &[("--expires TIME", "--replace")]).await;
    assert_eq!(repair.code, 0, "{repair:?}");
    assert_eq!(locks.scope(pay(&bank, 42, 990)).await.unwrap().number, 1);
    assert_eq!(fake.charges_of(42).len(), 1);
}

#[tokio::test]
async fn a_recorded_receipt_is_only_returned_for_its_own_amount() {
    use crate::banks::with_recorded::{PayError, pay};

    let redis = RedisServer::start_durable();
    let locks = redis.manager();
    let (fake, bank) = start_bank().await;
    let folder = tests::server::Folder::new("record");
    let file = folder.path().join("charged.csv");
    let rows = "id;receipt\n42;{\"number\":7,\"cents\":990}\n";
    std::fs::write(&file, rows).unwrap();
    let record = ["record", "boleto:<id>", file.to_str().unwrap()];
    let options = ["--ttl=forever", "--value=receipt", "--write"];
    let output = lockctl(&redis.url(), &[record, options].concat());
    assert_eq!(output.code, 0, "{output:?}");

    assert_eq!(locks.scope(pay(&bank, 42, 990)).await.unwrap().number, 7);
    let other = locks.scope(pay(&bank, 42, 5)).await;
    std::assert_matches!(other, Err(PayError::OtherAmount));
    assert!(fake.charges_of(42).is_empty());
}
