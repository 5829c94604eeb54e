-- lockruntime, migration 3: better bodies for functions of migrations 1 and 2.
-- It locks no table, and older versions of the library work with it, so you can apply it beside a running service.

-- ---- transaction

-- As in migration 1, but it also works for a login that has set another role, and without the right to read pg_stat_activity.
CREATE OR REPLACE FUNCTION lockruntime.evict(key_id bytea, only_idle boolean) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    number bigint := lockruntime.gate(key_id);
    own_role text := current_setting('role');
    holder integer;
    login oid;
    ended integer;
BEGIN
    SELECT l.pid, a.usesysid INTO holder, login FROM pg_locks l, pg_stat_get_activity(l.pid) a
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 1 AND l.pid IS NOT NULL
      AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND (l.classid::bigint << 32 | l.objid::bigint) = number;
    IF holder IS NULL THEN RETURN NULL; END IF;
    -- a connection belongs to its login, and the role that a login has set may have no right over that login
    IF NOT pg_has_role(login, 'USAGE') AND (pg_has_role(session_user, login, 'USAGE') OR NOT pg_has_role('pg_signal_backend', 'USAGE')) THEN
        PERFORM set_config('role', 'none', true);
    END IF;
    SELECT CASE WHEN pg_terminate_backend(a.pid) THEN a.pid END INTO ended FROM pg_stat_get_activity(holder) a
    -- ending this wait would show a commit that no synchronous replica has
    WHERE a.wait_event IS DISTINCT FROM 'SyncRep' AND (NOT only_idle OR a.state LIKE 'idle%');
    PERFORM set_config('role', own_role, true);
    RETURN ended;
END $$;

-- As in migration 1, but it also fails if row-level security would make `finish` fail. It describes the session in the setting
-- lockruntime.session, because its columns can't change. Each expression is prepared again in each transaction, so there are few.
CREATE OR REPLACE FUNCTION lockruntime.enter(
    ids bytea[], tokens bigint[], this uuid, waited interval,
    OUT outcome text, OUT place integer, OUT stored bytea, OUT kept_ms bigint
) LANGUAGE plpgsql AS $$
DECLARE
    last_token bigint;
    last_until timestamptz;
    gated boolean;
BEGIN
    -- what would fail in `finish` fails here, before the function has run
    IF current_setting('transaction_read_only') = 'on' OR NOT (has_table_privilege('lockruntime.commits'::regclass::oid, 'INSERT')
        AND has_table_privilege('lockruntime.commits'::regclass::oid, 'UPDATE')
        AND has_table_privilege('lockruntime.commits'::regclass::oid, 'DELETE')) THEN
        IF current_setting('transaction_read_only') = 'on' THEN
            RAISE 'the connection is read-only' USING ERRCODE = 'read_only_sql_transaction';
        END IF;
        RAISE 'permission denied for table commits' USING ERRCODE = 'insufficient_privilege';
    END IF;
    outcome := set_config('lockruntime.session', concat_ws(chr(31), pg_backend_pid(), getdatabaseencoding(), current_database(),
        date_part('epoch', pg_postmaster_start_time())::bigint, current_setting('role'), current_schema()), true);
    FOR i IN 1..cardinality(ids) LOOP
        place := i;
        gated := pg_try_advisory_xact_lock(lockruntime.gate(ids[i]));
        IF gated AND (current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
                      OR row_security_active('lockruntime.commits'::regclass::oid)) THEN
            -- The snapshot is older than the gate, and a policy may hide the row. A write then fails. A read would not.
            INSERT INTO lockruntime.commits AS c (id, key, token, expires) VALUES (ids[i], '', 0, '-infinity')
            ON CONFLICT (id) DO UPDATE SET token = c.token RETURNING token, result_until, result INTO last_token, last_until, stored;
        ELSE
            -- no write, so a function that first calls its bank doesn't hold back vacuum
            SELECT token, result_until, result INTO last_token, last_until, stored FROM lockruntime.commits WHERE id = ids[i];
        END IF;
        CONTINUE WHEN gated AND NOT FOUND;
        IF last_until > clock_timestamp() - waited THEN
            outcome := 'done';
            kept_ms := greatest(extract(epoch FROM last_until - clock_timestamp()) * 1000, 0);
            RETURN;
        END IF;
        stored := NULL;
        IF last_token > tokens[i] THEN outcome := 'fenced'; RETURN; END IF;
        IF NOT gated THEN outcome := 'blocked'; RETURN; END IF;
    END LOOP;
    outcome := CASE WHEN set_config('lockruntime.attempt', this::text, true) IS NOT NULL THEN 'run' END;
END $$;

-- As in migration 1, but the commit is durable. At the end it changes to the role in the setting lockruntime.role, if there is one.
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
    -- a stronger setting, such as remote_apply, stays
    IF current_setting('synchronous_commit') IN ('off', 'local') THEN PERFORM set_config('synchronous_commit', 'on', true); END IF;
    -- deferred triggers run as the role that the function has set
    IF current_setting('lockruntime.role', true) NOT IN ('', current_setting('role')) THEN
        PERFORM set_config('role', current_setting('lockruntime.role'), true);
    END IF;
END $$;

-- ---- the storage

-- Tells a waiting ticket to send its acquire request again. If the message can't be sent, the ticket's next heartbeat does that.
CREATE OR REPLACE FUNCTION lockruntime.wake(channel text, t text, number bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- a full queue would fail the commit, where no handler can catch the error
    IF pg_notification_queue_usage() < 0.9 THEN PERFORM pg_notify(channel, t || ' ' || number::text); END IF;
EXCEPTION WHEN OTHERS THEN
    NULL;
END $$;

-- The SET clause restores the caller's value at the end.
CREATE OR REPLACE FUNCTION lockruntime.await_mutex(k bytea, give_up bigint) RETURNS boolean LANGUAGE plpgsql SET lock_timeout = 1 AS $$
DECLARE
    mutex integer := lockruntime.mutex(k);
    own text := current_setting('role');
    who text;
BEGIN
    PERFORM set_config('lock_timeout', greatest((give_up - lockruntime.clock()) / 1000, 1)::text, true);
    PERFORM pg_advisory_xact_lock(1819239275, mutex);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    -- If a network fails just before the last bytes of a request, its transaction stays open for hours. Ending it rolls it back.
    -- A role that was set may have the right to end any connection, but only the role that has logged in may end those of its login.
    FOR who IN SELECT own UNION SELECT 'none' LOOP
        BEGIN
            PERFORM set_config('role', who, true);
            PERFORM pg_terminate_backend(a.pid) FROM pg_locks l, pg_stat_get_activity(l.pid) a
            WHERE l.locktype = 'advisory' AND l.granted AND l.pid IS NOT NULL AND l.objsubid = 2 AND l.classid = 1819239275
              AND l.objid = mutex::oid AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
              AND a.wait_event IN ('ClientRead', 'ClientWrite') AND a.state_change < clock_timestamp() - interval '2 seconds';
            PERFORM set_config('role', own, true);
        EXCEPTION WHEN insufficient_privilege THEN
            NULL;
        END;
    END LOOP;
    RETURN false;
END $$;

-- Deletes what has expired: at most this many keys, results and marks each. Returns whether there may be more. It never waits.
CREATE OR REPLACE FUNCTION lockruntime.sweep_locks(most bigint) RETURNS boolean
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    now bigint := lockruntime.start_batch(0);
    k bytea;
    keys bigint := 0;
    results bigint;
    marks bigint;
    ignored text := lockruntime.commit_as(false);
BEGIN
    -- no LIMIT, because the keys that another sweep has don't count
    FOR k IN SELECT id FROM lockruntime.locks WHERE expires < now ORDER BY expires LOOP
        EXIT WHEN keys = most;
        CONTINUE WHEN NOT pg_try_advisory_xact_lock(1819239275, lockruntime.mutex(k));
        keys := keys + 1;
        IF EXISTS (SELECT FROM lockruntime.holders WHERE id = k AND until > now)
            OR EXISTS (SELECT FROM lockruntime.presence WHERE id = k AND until > now) THEN
            UPDATE lockruntime.locks SET expires = now + 7200000000 WHERE id = k;
            CONTINUE;
        END IF;
        DELETE FROM lockruntime.locks WHERE id = k AND expires + 0 < now;
        CONTINUE WHEN NOT FOUND;
        DELETE FROM lockruntime.holders WHERE id = k;
        DELETE FROM lockruntime.waiters WHERE id = k;
        DELETE FROM lockruntime.presence WHERE id = k;
    END LOOP;
    -- a minute late, because a request that has just found a large result reads it in a second step
    DELETE FROM lockruntime.results WHERE id = ANY (ARRAY(
        SELECT id FROM lockruntime.results WHERE expires < now - 60000000 ORDER BY expires LIMIT most FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS results = ROW_COUNT;
    DELETE FROM lockruntime.marks WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM lockruntime.marks WHERE expires < now ORDER BY expires LIMIT most FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS marks = ROW_COUNT;
    RETURN greatest(keys, results, marks) = most;
END $$;

INSERT INTO lockruntime.migrations (number, name) VALUES (3, 'repairs') ON CONFLICT DO NOTHING;
