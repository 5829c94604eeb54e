-- lockruntime, migration 4: a late result of `once` is stored while another ticket holds the lock.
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

INSERT INTO lockruntime.migrations (number, name) VALUES (4, 'claims') ON CONFLICT DO NOTHING;
