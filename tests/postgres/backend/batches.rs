//! A large batch handles its free keys in one statement, with the effect of one request at a time.

use tests::postgres::Sql;

use super::{SERVER, database};

/// 256 keys, one for each combination of what a key can have. The bits of `n` say which.
const KEYS: &str = "
    CREATE TABLE keys AS SELECT n, sha256(n::text::bytea) AS id, md5(n::text) AS ticket, lockruntime.clock() AS now
    FROM generate_series(0, 255) n;
    INSERT INTO lockruntime.locks SELECT CASE WHEN n & 1 = 0 THEN 1 ELSE 4000000000000000 END, 1, id, '' FROM keys WHERE n & 15 > 0;
    INSERT INTO lockruntime.holders
    SELECT 1, CASE WHEN n & 2 = 0 THEN 1 ELSE now + 3600000000 END, 1, CASE WHEN n & 6 = 6 THEN 3 ELSE 0 END, id, ticket, ''
    FROM keys WHERE n & 6 > 0;
    INSERT INTO lockruntime.waiters SELECT 1, 3600000000, 0, false, id, repeat('a', 32), 'c', '' FROM keys WHERE n & 8 > 0;
    INSERT INTO lockruntime.presence SELECT now + 3600000000, id, repeat('a', 16) FROM keys WHERE n & 8 > 0;
    INSERT INTO lockruntime.results SELECT until, until, NULL, id, 'old' FROM keys,
        LATERAL (SELECT CASE WHEN n & 16 = 0 THEN 1 ELSE now + 3600000000 END AS until) u WHERE n & 48 > 0;
    INSERT INTO lockruntime.marks SELECT now + 3600000000, false, id, ticket, 1, 'old' FROM keys WHERE n & 64 > 0;
    CREATE VIEW requests AS SELECT id, n, n & 128 > 0 AS is_odd, ticket, 1 AS place FROM keys
    UNION ALL SELECT id, n, false, md5(ticket), 2 FROM keys WHERE n % 41 = 0";

/// All rows, with times in hours, and tokens only if they are ahead of the clock.
const STATE: &str = "
    WITH c AS (SELECT min(now) AS now FROM keys)
    SELECT concat_ws(' ', n, what) FROM keys JOIN (
        SELECT id, concat_ws(' ', 'lock', greatest(last, 3e15), round((expires - now) / 36e8)) AS what FROM lockruntime.locks, c
        UNION ALL SELECT id, concat_ws(' ', 'holder', ticket, greatest(token, 3e15), round((until - now) / 36e8), lease, sharing, caller)
        FROM lockruntime.holders, c
        UNION ALL SELECT id, concat_ws(' ', 'waiter', ticket) FROM lockruntime.waiters
        UNION ALL SELECT id, concat_ws(' ', 'result', result, round((until - now) / 36e8), round((expires - now) / 36e8), last_waiter)
        FROM lockruntime.results, c
        UNION ALL SELECT id, concat_ws(' ', 'mark', ticket, ended, round((expires - now) / 36e8), started, header) FROM lockruntime.marks, c
    ) rows USING (id) ORDER BY 1";

/// A statement that calls `function` for each group of requests, and returns a line for each reply.
fn call(function: &str, arguments: &[&str], reply: &str, group: &str) -> String {
    let array = |(value, place)| format!("array_agg({value} ORDER BY id, place) AS a{place}");
    let arrays: Vec<_> = arguments.iter().zip(0..).map(array).collect();
    let names: Vec<_> = (0..arguments.len())
        .map(|place| format!("a{place}"))
        .collect();
    format!(
        "SELECT concat_ws(' ', {reply}) FROM (SELECT {} FROM requests GROUP BY {group} ORDER BY min(id::text), min(place)) batches,
         lockruntime.{function}(100000, {})",
        arrays.join(", "),
        names.join(", ")
    )
}

fn acquire(once: &str, group: &str) -> String {
    let mark = format!("CASE WHEN {once} THEN 7200000000 END");
    let latest = "CASE WHEN n % 37 = 0 THEN 1 ELSE 9000000000000000 END";
    let arguments = [
        "id",
        "''::bytea",
        "md5(ticket || 'new')",
        latest,
        "true",
        "0::bigint",
        "3600000000",
        "3600000000",
        "NULL::bigint",
        once,
        "NULL::bigint",
        &mark,
        "'c'::text",
        "'caller'::bytea",
        "'new'::bytea",
        "n::bigint",
    ];
    let reply = "outcome, greatest(num, 3e15), rank, interrupted, stored, found_header";
    call("acquire_batch", &arguments, reply, group)
}

fn release([ending, result]: [&str; 2], group: &str) -> String {
    let keep = "CASE WHEN n % 37 = 0 THEN 7200000000 END";
    let arguments = [
        "id",
        "ticket",
        "false",
        "true",
        keep,
        ending,
        result,
        "7200000000",
        "NULL::bytea",
        "NULL::bigint",
    ];
    call("release_batch", &arguments, "outcome, next_ticket", group)
}

/// Returns the replies, the rows, and how the statement would have committed.
fn try_out(sql: &mut Sql, statement: &str) -> (Vec<String>, Vec<String>, String) {
    sql.run("BEGIN");
    let outcome = (
        sql.run(statement),
        sql.run(STATE),
        sql.value("SHOW synchronous_commit"),
    );
    sql.run("ROLLBACK");
    outcome
}

fn assert_same(sql: &mut Sql, statement: impl Fn(&str) -> String) {
    let together = try_out(sql, &statement("()"));
    let alone = try_out(sql, &statement("id, place"));
    assert_eq!(together.0, alone.0);
    assert_eq!(together.1, alone.1);
}

#[test]
fn a_large_batch_does_what_its_requests_would_do_alone() {
    let (_, mut sql) = database("batched");
    sql.run(KEYS);
    for once in ["false", "true", "is_odd"] {
        assert_same(&mut sql, |group| acquire(once, group));
    }
    let paid = "CASE WHEN is_odd THEN 'paid'::bytea END";
    for end in [
        ["NULL::text", "NULL::bytea"],
        ["'succeeded'::text", paid],
        ["CASE WHEN is_odd THEN 'succeeded' END", paid],
        ["'interrupted'::text", "NULL::bytea"],
    ] {
        assert_same(&mut sql, |group| release(end, group));
    }
}

#[test]
fn a_batch_of_free_keys_commits_its_grants_and_results_durably() {
    let (_, mut sql) = database("batched_durably");
    sql.run(KEYS);
    // These keys have nothing, or only their holder.
    let only = |bits| {
        format!(
            "CREATE OR REPLACE VIEW requests AS SELECT id, n, true AS is_odd, ticket, 1 AS place FROM keys WHERE n & 6 = {bits} AND n % 37 > 0"
        )
    };
    sql.run("DELETE FROM lockruntime.waiters; DELETE FROM lockruntime.results; DELETE FROM lockruntime.marks");
    sql.run(&only(0));
    assert_eq!(try_out(&mut sql, &acquire("true", "()")).2, "on");
    sql.run(&only(2));
    for (end, commit) in [
        (["'succeeded'::text", "'paid'::bytea"], "on"),
        (["NULL::text", "NULL::bytea"], "off"),
    ] {
        assert_eq!(try_out(&mut sql, &release(end, "()")).2, commit);
    }
}

#[test]
fn a_large_batch_leaves_a_key_alone_whose_mutex_is_taken() {
    let (_, mut sql) = database("batched_blocked");
    sql.run(KEYS);
    let mut other = SERVER.sql("batched_blocked");
    other.run("SELECT pg_advisory_lock(1819239275, lockruntime.mutex(id)) FROM keys WHERE n = 128");
    let (replies, rows, _) = try_out(&mut sql, &acquire("false", "()"));
    assert!(replies.iter().any(|reply| reply.starts_with("held")));
    assert!(!rows.iter().any(|row| row.starts_with("128 ")), "{rows:?}");
}
