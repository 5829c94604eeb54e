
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
