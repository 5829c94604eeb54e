//! What survives a crash of the server, and a failover.

use lockruntime::backend::{
    AcquireRequest, Acquired, AttemptEnd, Notifier, ProcessId, ReleaseRequest, Released,
    RenewRequest, Replies, StoredResult,
};
use lockruntime::{BackendErrorKind, OwnerToken};
use tests::lockctl::lockctl;
use tests::postgres::{DATABASE, PostgresServer, url};
use tests::timing;

use super::{LONG, assert_says, assert_works, builder, manager, refusal, waiter};

const ROWS: &str = "
    SELECT h::text FROM lockruntime.holders h UNION ALL SELECT r::text FROM lockruntime.results r UNION ALL
    SELECT m::text FROM lockruntime.marks m ORDER BY 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reply_that_lets_a_function_start_or_go_on_survives_a_crash() {
    // nothing but the commit itself writes the log in time, and by default no commit does
    let mut server = PostgresServer::start(&["wal_writer_delay=10s", "synchronous_commit=off"]);
    let backend = lockruntime::backend_from_url(&url(&server.address(), DATABASE)).unwrap();
    tokio::spawn(backend.run("channel", Notifier::new(|_| {})));
    server.sql("postgres").run("CHECKPOINT");
    let mut before = Vec::new();
    let mut survives = async |what: &str| {
        let rows = server.sql(DATABASE).run(ROWS);
        assert_ne!(rows, before, "{what} changes nothing");
        server.crash();
        server.restart();
        before = server.sql(DATABASE).run(ROWS);
        assert_eq!(before, rows, "{what} is lost");
        // the next request must not meet a connection that the crash has broken
        let all =
            "(SELECT count(*) FROM pg_stat_activity WHERE application_name = 'lockruntime') = 6";
        server.sql(DATABASE).until(all);
        timing::until_async("it has reconnected", || async {
            backend.snapshot("").await.is_ok()
        })
        .await;
    };
    let (process, other) = (ProcessId::random(), ProcessId::random());
    let [mut first, second, third] = [process, process, other].map(|process| {
        let mut ticket = AcquireRequest::new("key", OwnerToken::new(process), "channel");
        (ticket.lease, ticket.presence_timeout, ticket.valid) = (LONG * 10, LONG * 10, LONG);
        ticket
    });
    let acquire =
        async |ticket: &AcquireRequest| backend.acquire(ticket.clone()).await.outcome.unwrap();
    let release = async |request| backend.release(request).await.unwrap();

    first.mark = Some(LONG * 10);
    let Acquired::Held { token, .. } = acquire(&first).await else {
        panic!("the lock is free");
    };
    survives("a grant with its mark").await;
    backend
        .renew(
            vec![RenewRequest::of(&first, token)],
            Replies::new(|_, _| {}),
        )
        .await;
    survives("a renewal").await;
    acquire(&second).await;
    acquire(&third).await;
    assert!(matches!(
        release(ReleaseRequest::of(&first)).await,
        Released::HandedOffHere(_)
    ));
    survives("a handoff within the process").await;
    assert_eq!(
        release(ReleaseRequest::of(&second)).await,
        Released::HandedOff
    );
    assert!(matches!(acquire(&third).await, Acquired::Held { .. }));
    survives("a handoff that its ticket has found").await;
    let mut request = ReleaseRequest::of(&third);
    request.keep = Some(LONG * 10);
    assert_eq!(release(request.clone()).await, Released::Kept);
    survives("min_hold").await;
    (request.keep, request.attempt) = (None, Some(AttemptEnd::Succeeded));
    request.result = Some(StoredResult::new(b"paid", LONG * 10));
    assert_eq!(release(request).await, Released::Free);
    survives("a result").await;
    assert!(backend.result("key", true).await.unwrap().is_some());
    survives("forgetting").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn locks_follow_a_promoted_synchronous_replica() {
    let mut primary = PostgresServer::start(&[]);
    let replica = primary.replica();
    let refused = refusal(builder(&url(&replica.address(), DATABASE))).await;
    assert_says(
        &refused,
        BackendErrorKind::ReadOnly,
        "use the address of the primary",
    );

    let both = url(
        &format!("{},{}", replica.address(), primary.address()),
        DATABASE,
    );
    let (holder, other) = (manager(&both), manager(&both));
    let guard = holder.lock("boleto:42").acquire().await.unwrap();
    let token = guard.fencing_token();
    let next = waiter(&other, "boleto:42").await;
    primary.commit_durably();
    primary.crash();
    replica.promote();
    timing::soon("it renews", guard.extend(LONG * 2))
        .await
        .unwrap();
    assert!(!next.is_finished());
    guard.release().await.unwrap();
    let next = timing::soon("the next gets the lock", next).await.unwrap();
    assert!(next.fencing_token() > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn while_commits_hang_no_function_starts_and_connections_do_not_pile_up() {
    let server = PostgresServer::start(&[]);
    // a role that was set doesn't see the statements of its own login
    (server.sql(DATABASE))
        .run("CREATE ROLE leased LOGIN IN ROLE app; ALTER ROLE leased SET role = app; REVOKE SELECT ON pg_stat_activity FROM PUBLIC");
    let url = format!(
        "{}&connections=1&listen=no&user=leased",
        url(&server.address(), DATABASE)
    );
    let locks = builder(&url)
        .wait(timing::millis(100))
        .release_timeout(timing::millis(100));
    let locks = locks.build().unwrap();
    server.set("synchronous_standby_names", "absent");
    let mut sql = server.sql("postgres");
    let hangs = async {
        for key in 0.. {
            let error = locks
                .lock(lockruntime::raw(format!("boleto:{key}")))
                .acquire()
                .await
                .unwrap_err();
            if format!("{error:#}").contains("synchronous replicas") {
                return;
            }
        }
    };
    tokio::time::timeout(LONG, hangs).await.unwrap();
    let hanging: u32 = sql.value(
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'leased'",
    );
    assert!((1..=2).contains(&hanging), "{hanging}");
    server.set("synchronous_standby_names", "");
    assert_works(&manager(&url)).await;
    let works = || async { locks.lock("later").run(async || {}).await.is_ok() };
    timing::until_async("the manager recovers", works).await;
}

/// With `local`, a commit wouldn't wait at all. After a cancellation, the server replies as if the replica had the lock. Only a warning
/// tells the difference, and `client_min_messages` hides that.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lock_that_the_synchronous_replica_lacks_is_not_granted() {
    let server = PostgresServer::start(&[
        "synchronous_standby_names=missing",
        "synchronous_commit=local",
        "client_min_messages=error",
    ]);
    let backend = lockruntime::backend_from_url(&url(&server.address(), DATABASE)).unwrap();
    tokio::spawn(backend.run("channel", Notifier::new(|_| {})));
    timing::until_async("it has connected", || async {
        backend.snapshot("").await.is_ok()
    })
    .await;
    let mut ticket = AcquireRequest::new("key", OwnerToken::new(ProcessId::random()), "channel");
    ticket.valid = LONG;
    let reply = tokio::spawn(backend.acquire(ticket));
    let (mut sql, waiting) = (
        server.sql(DATABASE),
        "FROM pg_stat_activity WHERE wait_event = 'SyncRep'",
    );
    sql.until(&format!("EXISTS (SELECT {waiting})"));
    sql.run(&format!("SELECT pg_cancel_backend(pid) {waiting}"));
    let reply = timing::soon("the server replies", reply).await.unwrap();
    let error = reply.outcome.unwrap_err();
    assert!(
        format!("{error:#}").contains("synchronous replica") && reply.last > 0,
        "{error}"
    );
}

#[test]
fn a_replaced_value_survives_a_crash() {
    let mut server = PostgresServer::start(&["wal_writer_delay=10s", "synchronous_commit=off"]);
    server.sql(DATABASE).run(
        r"INSERT INTO lockruntime.results VALUES (9e18, 9e18, 0, sha256('lib_lock:a:b:k'), E' \n1')",
    );
    server.sql(DATABASE).run("CHECKPOINT");
    let url = format!("{}&app=a&env=b", url(&server.address(), DATABASE));
    let output = lockctl(&url, &["resolve", "k", "--done", "2", "--replace"]);
    assert_eq!(output.code, 0, "{output:?}");
    server.crash();
    server.restart();
    let read = "SELECT encode(result, 'escape') FROM lockruntime.results";
    assert_eq!(server.sql(DATABASE).run(read), [" \n2"]);
}
