//! The advice for a schema that somebody has modified.

use std::process::Command;

use lockruntime::schema::MIGRATIONS;
use tests::lockctl::lockctl;

use super::{SERVER, assert_works, database, manager};

const FUNCTIONS: &str = "SELECT proname || ' ' || md5(prosrc) FROM pg_proc
    WHERE pronamespace = 'lockruntime'::regnamespace ORDER BY 1";

#[tokio::test]
async fn the_advised_repair_restores_every_function_to_its_latest_version() {
    let (url, mut owner) = database("repaired");
    let latest = owner.run(FUNCTIONS);
    owner.run(&MIGRATIONS[4].sql.replace("'held'", "'modified'"));
    let locks = manager(&url);
    let error = locks.lock("key").try_acquire().await.unwrap_err();
    let message = format!("{error:#}");
    let command = message.rsplit('`').nth(1).expect(&message);
    let help = lockctl("", &["schema", "--help"]).out;
    assert!(help.replace("|\n    ", "| ").contains(command), "{help}");

    // This package has no lockctl binary, so a shell function replays its output.
    let script = format!(r#"lockctl() {{ local name=$1_$2; echo "${{!name}}"; }}; {command}"#);
    let programs: String = owner.value("SELECT setting FROM pg_config WHERE name = 'BINDIR'");
    let mut shell = Command::new("/bin/bash");
    shell.args(["-c", &script]).env("PATH", programs);
    shell.env(
        "DATABASE_URL",
        format!("postgres://postgres@{}/repaired", SERVER.address()),
    );
    for migration in MIGRATIONS {
        let number = migration.number.to_string();
        shell.env(
            format!("schema_{number}"),
            lockctl("", &["schema", &number]).out,
        );
    }
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(owner.run(FUNCTIONS), latest);
    assert_works(&manager(&url)).await;
}
