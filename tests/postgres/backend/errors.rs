//! Each mistake in the setup gets an error that says what to do, and doing that helps.

use futures_util::future::join_all;
use lockruntime::BackendErrorKind::{NotReady, Permission, ReadOnly, Unreachable, Unsupported};
use lockruntime::Credentials;
use lockruntime::backend::postgres::migrate;
use lockruntime::schema::MIGRATIONS;
use tests::postgres::{DATABASE, url};
use tests::server::Port;

use super::{POOLER, SERVER, assert_says, assert_works, builder, database, manager, refusal};

/// The SQL that an error recommends.
fn command(message: &str) -> &str {
    let command = message.split_once("run: ").unwrap().1;
    command.split("; then").next().unwrap()
}

#[tokio::test]
async fn a_missing_schema_is_applied_once_by_replicas_that_migrate_together() {
    let mut sql = SERVER.sql("postgres");
    sql.run("CREATE DATABASE bare");
    let service = url(&SERVER.address(), "bare");
    assert_says(
        &refusal(builder(&service)).await,
        Unsupported,
        "postgres::migrate",
    );
    let error = migrate(&service).await.unwrap_err();
    assert_says(
        &(error.kind(), format!("{error:#}")),
        Permission,
        "as the database's owner",
    );

    let owners = [SERVER.address(), POOLER.address()]
        .map(|address| format!("postgresql://postgres@{address}/bare"));
    let applied = join_all(owners.iter().chain(&owners).map(|url| migrate(url))).await;
    assert_eq!(
        applied.into_iter().map(Result::unwrap).sum::<usize>(),
        MIGRATIONS.len()
    );
    assert_works(&manager(&owners[0])).await;

    SERVER
        .sql("bare")
        .run(command(&refusal(builder(&service)).await.1));
    assert_eq!(migrate(&service).await.unwrap(), 0);
    assert_works(&manager(&service)).await;
}

#[tokio::test]
async fn a_manager_applies_the_schema_with_its_own_credentials() {
    let mut sql = SERVER.sql("postgres");
    sql.run("CREATE ROLE founder LOGIN");
    sql.run("CREATE DATABASE founded OWNER founder");
    // the URL's own user may not create the schema
    let url = url(&SERVER.address(), "founded");
    assert_eq!(migrate(&url).await.unwrap_err().kind(), Permission);
    let founder = || async { Ok::<_, std::io::Error>(Credentials::new("founder", "secret")) };
    let locks = builder(&url).credentials(founder).build().unwrap();
    assert_eq!(locks.migrate().await.unwrap(), MIGRATIONS.len());
    assert_works(&locks).await;
    assert_eq!(locks.migrate().await.unwrap(), 0);
    assert_eq!(manager("memory://").migrate().await.unwrap(), 0);
}

#[tokio::test]
async fn no_lock_is_granted_while_any_right_is_missing() {
    let (url, mut sql) = database("rights");
    let url = format!("{url}&connections=1&listen=no");
    for right in [
        "USAGE ON SCHEMA lockruntime",
        "EXECUTE ON ALL FUNCTIONS IN SCHEMA lockruntime",
        "DELETE ON lockruntime.holders",
        "UPDATE ON lockruntime.locks",
        "INSERT ON lockruntime.results",
        "SELECT ON lockruntime.marks",
    ] {
        sql.run(&format!("REVOKE {right} FROM PUBLIC, app"));
        let refused = refusal(builder(&url)).await;
        assert_says(&refused, Permission, "TO \"app\"");
        sql.run(command(&refused.1));
    }
    assert_works(&manager(&url)).await;
}

#[tokio::test]
async fn the_advice_names_a_revoked_function_of_postgresql_and_helps() {
    let (url, mut sql) = database("builtins");
    let url = format!("{url}&connections=1&listen=no");
    for function in ["pg_postmaster_start_time", "set_config", "clock_timestamp"] {
        sql.run(&format!(
            "REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC"
        ));
        let refused = refusal(builder(&url)).await;
        assert_says(&refused, Permission, &format!("FUNCTION {function} TO"));
        sql.run(command(&refused.1));
    }
    assert_works(&manager(&url)).await;
}

#[tokio::test]
async fn a_strict_isolation_level_is_corrected_or_behind_a_pooler_explained() {
    let (direct, mut sql) = database("serial");
    sql.run("CREATE ROLE strict LOGIN IN ROLE app; ALTER DATABASE serial SET default_transaction_isolation = 'serializable'");
    assert_works(&manager(&format!("{direct}&user=strict"))).await;

    let pooled = format!("{}&user=strict&listen=no", url(&POOLER.address(), "serial"));
    let refused = refusal(builder(&pooled)).await;
    assert_says(&refused, Unsupported, "the isolation level is serializable");
    sql.run(command(&refused.1));
    let pooler = SERVER.pooler(&["strict"]);
    assert_works(&manager(
        &pooled.replace(&POOLER.address(), &pooler.address()),
    ))
    .await;
    // a pooler can give any statement to a connection with another level
    let error =
        sql.attempt("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT lockruntime.sweep_locks(1)");
    assert!(format!("{:#}", error.unwrap_err()).contains("LR001"));
}

#[tokio::test]
async fn a_server_that_takes_no_locks_says_why() {
    SERVER.sql(DATABASE).run(
        "CREATE ROLE surplus LOGIN IN ROLE app CONNECTION LIMIT 0;
         CREATE ROLE reader LOGIN IN ROLE app; ALTER ROLE reader SET default_transaction_read_only = on",
    );
    let (here, port) = (url(&SERVER.address(), DATABASE), Port::claim());
    let cases = [
        (
            format!("{here}&user=surplus"),
            NotReady,
            "raise max_connections",
        ),
        (
            format!("{here}&user=reader"),
            ReadOnly,
            "default_transaction_read_only",
        ),
        (format!("{here}&user=nobody"), Permission, "check the user"),
        (
            format!("{here}&dbname=nowhere"),
            Unsupported,
            "specify an existing database",
        ),
        (
            url(&format!("127.0.0.1:{}", port.number()), DATABASE),
            Unreachable,
            "failed to connect",
        ),
    ];
    let refusals = join_all(cases.iter().map(|(url, ..)| refusal(builder(url)))).await;
    for (refused, (_, kind, words)) in refusals.iter().zip(cases) {
        assert_says(refused, kind, words);
    }
}
