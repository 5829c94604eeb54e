-- lockruntime, migration 1: the table and the functions of `transaction`.
-- It only adds, so you can run it again.

DO $$ BEGIN
    -- CREATE SCHEMA IF NOT EXISTS needs the right to create schemas even if this one exists
    IF to_regnamespace('lockruntime') IS NULL THEN CREATE SCHEMA lockruntime; END IF;
END $$;

CREATE TABLE IF NOT EXISTS lockruntime.migrations (
    number  integer PRIMARY KEY,
    name    text NOT NULL,
    applied timestamptz NOT NULL DEFAULT now()
);

-- The last commit under each lock.
CREATE TABLE IF NOT EXISTS lockruntime.commits (
    token        bigint NOT NULL,      -- the fencing token of its holder
    expires      timestamptz NOT NULL, -- when the row may go: after the longest lease, and after the result
    result_until timestamptz,
    attempt      uuid,                 -- a random id of the transaction
    id           bytea PRIMARY KEY,    -- the SHA-256 of `key` in UTF-8
    key          text NOT NULL,        -- the lock's full name, such as lib_lock:app:prod:boleto:42
    result       bytea                 -- of `once`
) WITH (fillfactor = 85);
CREATE INDEX IF NOT EXISTS commits_expires ON lockruntime.commits (expires);

-- The number of a key's gate: the advisory lock that each transaction of the key holds until its end.
CREATE OR REPLACE FUNCTION lockruntime.gate(id bytea) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT ('x' || encode(substr(id, 1, 8), 'hex'))::bit(64)::bigint
$$;

-- The first statement of a transaction. It never waits for a gate. After every outcome but 'run', the caller rolls back.
--   waited    NULL without `once`. A result counts if it was valid at any time since the call began.
--   outcome   'run', 'done' (with `stored` and `kept_ms`), 'fenced' or 'blocked'
--   place     the key that this outcome is about, from 1
CREATE OR REPLACE FUNCTION lockruntime.enter(
    ids bytea[], tokens bigint[], this uuid, waited interval,
    OUT outcome text, OUT place integer, OUT stored bytea, OUT kept_ms bigint
) LANGUAGE plpgsql AS $$
DECLARE
    last lockruntime.commits;
    gated boolean;
BEGIN
    -- what would fail in `finish` fails here, before the function has run
    IF current_setting('transaction_read_only')::boolean THEN
        RAISE 'the connection is read-only' USING ERRCODE = 'read_only_sql_transaction';
    END IF;
    IF NOT (has_table_privilege('lockruntime.commits', 'INSERT') AND has_table_privilege('lockruntime.commits', 'UPDATE')
            AND has_table_privilege('lockruntime.commits', 'DELETE')) THEN
        RAISE 'permission denied for table commits' USING ERRCODE = 'insufficient_privilege';
    END IF;
    FOR i IN 1..cardinality(ids) LOOP
        place := i;
        gated := pg_try_advisory_xact_lock(lockruntime.gate(ids[i]));
        IF gated AND current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
            -- The snapshot is older than the gate. If it misses a commit, a write fails with 40001. A read would not.
            INSERT INTO lockruntime.commits AS c (id, key, token, expires) VALUES (ids[i], '', 0, '-infinity')
            ON CONFLICT (id) DO UPDATE SET token = c.token RETURNING * INTO last;
        ELSE
            -- no write, so a function that first calls its bank doesn't hold back vacuum
            SELECT * INTO last FROM lockruntime.commits WHERE id = ids[i];
        END IF;
        IF last.result_until > clock_timestamp() - waited THEN
            outcome := 'done';
            stored := last.result;
            kept_ms := greatest(extract(epoch FROM last.result_until - clock_timestamp()) * 1000, 0);
            RETURN;
        END IF;
        IF last.token > tokens[i] THEN outcome := 'fenced'; RETURN; END IF;
        IF NOT gated THEN outcome := 'blocked'; RETURN; END IF;
    END LOOP;
    PERFORM set_config('lockruntime.attempt', this::text, true);
    outcome := 'run';
END $$;

-- The last statement before COMMIT. `value` is NULL without `once`; a stored result then stays.
CREATE OR REPLACE FUNCTION lockruntime.finish(ids bytea[], keys text[], tokens bigint[], this uuid, value bytea, keep interval)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    ends timestamptz := CASE WHEN value IS NOT NULL THEN clock_timestamp() + keep END;
    -- whole hours, so that most updates leave the index alone
    goes timestamptz := date_trunc('hour', greatest(ends, clock_timestamp() + interval '24 hours')) + interval '1 hour';
BEGIN
    IF current_setting('lockruntime.attempt', true) IS DISTINCT FROM this::text THEN
        RAISE 'the function has ended the transaction of its lock' USING ERRCODE = 'invalid_transaction_termination';
    END IF;
    FOR i IN 1..cardinality(ids) LOOP
        INSERT INTO lockruntime.commits AS c (id, key, token, attempt, result, result_until, expires)
        VALUES (ids[i], keys[i], tokens[i], this, value, ends, goes)
        ON CONFLICT (id) DO UPDATE
        SET key = excluded.key, token = excluded.token, attempt = this, expires = greatest(c.expires, goes),
            result = coalesce(value, c.result), result_until = coalesce(ends, c.result_until)
        WHERE c.token <= excluded.token;
        IF NOT FOUND THEN RAISE 'a later holder has committed' USING ERRCODE = 'serialization_failure'; END IF;
    END LOOP;
END $$;

-- Ends the connection that has the key's gate, and returns its process id. NULL if none was ended.
CREATE OR REPLACE FUNCTION lockruntime.evict(key_id bytea, only_idle boolean) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    holder integer;
BEGIN
    SELECT l.pid INTO holder FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 1
      AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND (l.classid::bigint << 32 | l.objid::bigint) = lockruntime.gate(key_id)
      -- ending this wait would show a commit that no synchronous replica has
      AND a.wait_event IS DISTINCT FROM 'SyncRep'
      AND (NOT only_idle OR a.state LIKE 'idle%');
    RETURN CASE WHEN pg_terminate_backend(holder) THEN holder END;
END $$;

-- After COMMIT had no reply: 'committed', 'rolled back', 'unknown' if later holders have overwritten the answer, or 'blocked' while
-- a transaction has the gate. Needs READ COMMITTED.
CREATE OR REPLACE FUNCTION lockruntime.settle(ids bytea[], tokens bigint[], this uuid) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    gated boolean;
    ours boolean;
    overwritten bigint;
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE 'the server is a replica' USING ERRCODE = 'read_only_sql_transaction';
    END IF;
    -- the transaction had all gates, so one of them shows that it has ended
    gated := pg_try_advisory_xact_lock(lockruntime.gate(ids[1]));
    SELECT bool_or(c.attempt = this), count(*) FILTER (WHERE c.token > mine.token) INTO ours, overwritten
    FROM unnest(ids, tokens) AS mine (id, token) JOIN lockruntime.commits c ON c.id = mine.id;
    RETURN CASE WHEN ours THEN 'committed' WHEN overwritten = cardinality(ids) THEN 'unknown'
                WHEN gated THEN 'rolled back' ELSE 'blocked' END;
END $$;

-- Deletes at most this many expired rows, and returns their number. It skips rows that a transaction has locked.
CREATE OR REPLACE FUNCTION lockruntime.sweep_commits(most integer) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    swept integer;
BEGIN
    DELETE FROM lockruntime.commits WHERE id = ANY (ARRAY(
        SELECT id FROM lockruntime.commits WHERE expires < now() ORDER BY expires LIMIT most FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS swept = ROW_COUNT;
    RETURN swept;
END $$;

INSERT INTO lockruntime.migrations (number, name) VALUES (1, 'commits') ON CONFLICT DO NOTHING;
