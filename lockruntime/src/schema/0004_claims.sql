-- lockruntime, migration 4: the functions of `within`, and a storage that keeps a late result of `once` while another ticket holds the lock.
-- It locks no table, and older versions of the library work with it, so you can apply it beside a running service.

-- ---- the storage

-- Settles the ticket's mark, and stores its result. Tickets with `once` then leave the queue.
-- If another ticket holds the lock by now, the result is only stored if its ticket still has its mark.
CREATE OR REPLACE FUNCTION lockruntime.end_attempt(k bytea, now bigint, t text, ending text, value bytea, keep bigint)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- NULL if the lock is free
    holds boolean := (SELECT bool_or(ticket = t) FROM lockruntime.holders WHERE id = k AND until > now);
    last_number bigint := (SELECT max(number) FROM lockruntime.waiters WHERE id = k);
    waiters_until bigint := (SELECT max(until) FROM lockruntime.presence WHERE id = k AND last_number IS NOT NULL);
    own bigint;
    marked boolean;
BEGIN
    IF ending IN ('failed', 'succeeded') OR ending = 'interrupted' AND holds THEN
        DELETE FROM lockruntime.marks WHERE id = k AND ticket = t AND NOT ended RETURNING expires INTO own;
        IF ending = 'succeeded' AND (holds OR holds IS NULL AND own > now) THEN
            DELETE FROM lockruntime.marks WHERE id = k;
        ELSIF ending = 'interrupted' AND greatest(own, waiters_until) > now THEN
            INSERT INTO lockruntime.marks AS m (expires, ended, id, ticket) VALUES (greatest(own, waiters_until), true, k, t)
            ON CONFLICT (id, ticket, ended) DO UPDATE SET expires = greatest(m.expires, excluded.expires);
        END IF;
    END IF;
    -- a later success deletes the ticket's mark, and so does `forget`
    marked := coalesce(own > now, false);
    IF value IS NULL OR NOT holds AND NOT marked THEN RETURN; END IF;
    INSERT INTO lockruntime.results AS r (until, expires, last_waiter, id, result)
    VALUES (now + keep, greatest(now + keep, waiters_until), last_number, k, value)
    ON CONFLICT (id) DO UPDATE SET until = excluded.until, expires = excluded.expires, last_waiter = excluded.last_waiter, result = excluded.result
    -- a result that came while the holder's function ran is that of an earlier attempt
    WHERE r.until <= now OR holds AND marked;
    IF last_number IS NOT NULL THEN
        -- one ticket of each manager fetches the result for all of them
        PERFORM lockruntime.wake(channel, ticket, number) FROM (
            SELECT DISTINCT ON (channel) channel, ticket, number FROM lockruntime.waiters WHERE id = k AND once ORDER BY channel, number
        ) firsts;
        DELETE FROM lockruntime.waiters WHERE id = k AND once;
        IF NOT EXISTS (SELECT FROM lockruntime.waiters WHERE id = k) THEN DELETE FROM lockruntime.presence WHERE id = k; END IF;
    END IF;
END $$;

-- ---- within
-- The planner puts the bodies of the functions in LANGUAGE sql into the statements that use them, so they cost no call.

-- The claim of a call: a result without a value. `own` is the call's random text with a line break, or empty for the beginning that all
-- claims of this transaction have.
CREATE OR REPLACE FUNCTION lockruntime.claim(own bytea) RETURNS bytea LANGUAGE sql STABLE AS $$
    SELECT convert_to('claim-' || txid_current()::text || '-', 'SQL_ASCII') || own
$$;

-- The column `key` is only for people. If the database's encoding may lack a character, the key is escaped.
CREATE OR REPLACE FUNCTION lockruntime.key_text(key bytea) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN getdatabaseencoding() IN ('UTF8', 'SQL_ASCII') THEN convert_from(key, 'UTF8') ELSE encode(key, 'escape') END
$$;

CREATE OR REPLACE FUNCTION lockruntime.duration(written bytea) RETURNS interval LANGUAGE sql STABLE AS $$
    SELECT encode(written, 'escape')::interval
$$;

-- When a row may go whose result is kept for this time. It is a whole hour, so that most updates leave the index alone.
CREATE OR REPLACE FUNCTION lockruntime.row_end(keep interval) RETURNS timestamptz LANGUAGE sql STABLE AS $$
    SELECT date_trunc('hour', statement_timestamp() + greatest(keep, interval '24 hours')) + interval '1 hour'
$$;

-- Takes the gates of these ids, which have 32 bytes each, in their order. If the wait is over first, it returns false, and the transaction
-- is as it was. Without `wait_ms`, only the transaction's own lock_timeout limits the wait.
CREATE OR REPLACE FUNCTION lockruntime.take_gates(ids bytea, wait_ms integer) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    own_timeout text := current_setting('lock_timeout');
    give_up timestamptz := clock_timestamp() + wait_ms * interval '1 millisecond';
    rest_ms bigint;
    number bigint;
BEGIN
    FOR i IN 0..length(ids) / 32 - 1 LOOP
        number := lockruntime.gate(substr(ids, i * 32 + 1, 32));
        CONTINUE WHEN pg_try_advisory_xact_lock(number);
        rest_ms := ceil(date_part('epoch', give_up - clock_timestamp()) * 1000);
        IF rest_ms <= 0 THEN RAISE lock_not_available; END IF;
        IF rest_ms > 0 THEN PERFORM set_config('lock_timeout', least(rest_ms, wait_ms)::text, true); END IF;
        PERFORM pg_advisory_xact_lock(number);
    END LOOP;
    PERFORM set_config('lock_timeout', own_timeout, true);
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    -- The server has rolled this block back, with its gates and its setting. The block writes nothing, so it takes no transaction id.
    RETURN false;
END $$;

CREATE OR REPLACE FUNCTION lockruntime.claim_is_gone() RETURNS bytea LANGUAGE plpgsql AS $$
BEGIN
    RAISE 'the function has rolled back past the claim of its key, or has ended the transaction; check what has committed'
        USING ERRCODE = 'invalid_transaction_termination';
END $$;

-- They run with the caller's rights. Default privileges could have taken this right away, and each role would then need a new GRANT.
GRANT EXECUTE ON FUNCTION lockruntime.claim, lockruntime.key_text, lockruntime.duration, lockruntime.row_end, lockruntime.take_gates,
    lockruntime.claim_is_gone TO PUBLIC;

INSERT INTO lockruntime.migrations (number, name) VALUES (4, 'claims') ON CONFLICT DO NOTHING;
