//! Follows "PostgreSQL was restored" in `recovery.md`. The order of the steps and their commands come
//! from the page, and a copy of the database stands for its backup.

use std::sync::Mutex;

use lockruntime::{LockError, LockManager, distributed_lock};
use tests::lockctl::lockctl;
use tests::postgres::{self, DATABASE, PostgresServer};
use tests::server::{Folder, manager_builder};
use tests::timing;

const PAGE: &str = include_str!("../../lockruntime/src/docs/recovery.md");

type Bank = Mutex<Vec<u64>>;

#[distributed_lock(key = "boleto:<id>", once = "forever", on_interrupted = "refuse", manager = locks, ignore(bank))]
async fn pay(locks: &LockManager, bank: &Bank, id: u64) -> Result<u64, LockError> {
    lockruntime::start_effect();
    bank.lock().unwrap().push(id);
    Ok(id)
}

fn start(url: &str) -> LockManager {
    let builder = manager_builder(url).durability(lockruntime::Durability::Checked);
    builder.wait(timing::long_wait()).build().unwrap()
}

async fn pay_and_stop(url: &str, bank: &Bank, ids: &[u64]) {
    let locks = start(url);
    for id in ids {
        pay(&locks, bank, *id).await.unwrap();
    }
    locks.shutdown(timing::timeout()).await;
}

/// Returns the arguments of each `lockctl` command that the procedure runs with `LOCK_URL`.
fn read_commands() -> Vec<&'static str> {
    let (_, rest) = PAGE.split_once("\n## PostgreSQL was restored\n").unwrap();
    let (procedure, _) = rest.split_once("\n## ").unwrap();
    let lines = procedure.lines();
    lines.filter_map(|it| it.strip_prefix("lockctl ")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_charge_since_the_backup_is_repeated() {
    let server = PostgresServer::start(&[]);
    let old = postgres::url(&server.address(), DATABASE);
    let restored = postgres::url(&server.address(), "restored");
    let bank = Bank::default();
    pay_and_stop(&old, &bank, &[1]).await;
    let backup = format!("CREATE DATABASE restored TEMPLATE {DATABASE}");
    server.sql("postgres").run(&backup);
    pay_and_stop(&old, &bank, &[2, 3]).await;

    // The list starts before the backup, and the bank hasn't listed the last charge yet.
    let files = Folder::new("restored");
    std::fs::write(files.path().join("charged.csv"), "id,receipt\n1,100\n2,2\n").unwrap();
    std::fs::write(files.path().join("unknown.csv"), "id\n3\n").unwrap();
    let mut last = String::new();
    for command in read_commands() {
        let fill_in = |word: &str| match word.trim_matches('\'') {
            file if file.ends_with(".csv") => files.path().join(file).display().to_string(),
            other => other.to_owned(),
        };
        let words: Vec<_> = command.split(' ').map(fill_in).collect();
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        if words[0] == "record" {
            let written = lockctl(&restored, &[&words[..], &["--write"]].concat());
            assert_eq!(written.code, 0, "{written:?}");
        }
        last = lockctl(&restored, &words).out;
        let is_checked = last.lines().last().unwrap().starts_with("nothing to write");
        assert_eq!(is_checked, words[0] == "record", "{last}");
    }
    assert!(last.contains("boleto:3"), "{last}");

    let locks = start(&restored);
    for id in [1, 2, 4] {
        assert_eq!(pay(&locks, &bank, id).await.unwrap(), id);
    }
    let refused = pay(&locks, &bank, 3).await;
    assert!(matches!(refused, Err(LockError::Interrupted { .. })));
    assert_eq!(*bank.lock().unwrap(), [1, 2, 3, 4]);
}
