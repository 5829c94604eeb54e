-- lockruntime, migration 5: a mark remembers its request, and requests of the backend postgres:// cost less.
-- Older versions of the library work with it, so you can apply it beside a running service.
-- It is one statement, because its functions would fail every request if they were committed without their columns.
--
-- A key with 16 holders or more has a crowd, whose number is kept in `locks`. That number only counts while `counted` equals `last`.
-- Every grant changes `last`, so one that doesn't count its holder, such as that of an older function, causes a recount.
DO $headers$
DECLARE
    own_timeout text := current_setting('lock_timeout');
    tries integer;
BEGIN

-- Returns the next arrival number, or with `held_until` the fencing token of a new holder, whom it counts.
CREATE OR REPLACE FUNCTION lockruntime.take_number(k bytea, now bigint, held_until bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    number bigint;
BEGIN
    UPDATE lockruntime.locks
    SET last = greatest(last + 1, now), expires = CASE WHEN expires < now + 3600000000 THEN now + 7200000000 ELSE expires END,
        counted = CASE WHEN counted = last THEN greatest(last + 1, now) END,
        crowd = crowd + (held_until IS NOT NULL)::integer, crowd_until = least(crowd_until, held_until)
    WHERE id = k RETURNING last INTO STRICT number;
    RETURN number;
END $$;

-- Removes the holders whose lease is over, and describes the others. For a crowd, both ends may be too early.
CREATE OR REPLACE FUNCTION lockruntime.holding(k bytea, now bigint, OUT holders bigint, OUT present bigint, OUT first_end bigint, OUT last_end bigint)
LANGUAGE plpgsql AS $$
DECLARE
    is_crowd boolean;
BEGIN
    SELECT count(*), min(sharing), min(until), max(until) INTO holders, present, first_end, last_end
    FROM (SELECT sharing, until FROM lockruntime.holders WHERE id = k LIMIT 16) few;
    is_crowd := holders = 16;
    IF is_crowd THEN
        SELECT crowd, least(crowd_until, first_end) INTO holders, first_end FROM lockruntime.locks WHERE id = k AND counted = last;
    END IF;
    IF holders = 0 OR first_end > now THEN RETURN; END IF;
    DELETE FROM lockruntime.holders WHERE id = k AND until <= now;
    SELECT count(*), min(sharing), min(until), max(until) INTO holders, present, first_end, last_end FROM lockruntime.holders WHERE id = k;
    IF is_crowd THEN UPDATE lockruntime.locks SET counted = last, crowd = holders, crowd_until = first_end WHERE id = k; END IF;
END $$;

-- Gives the lock to the next living tickets, as many as may share it, but at most 64. Stops at the ticket with the number `but`.
--   releaser   the process whose ticket has just released the lock
--   head       the first ticket that still waits; NULL if none does
--   more       the limit was reached
--   here_*     the releaser's own ticket that has the lock now, for its full lease and without a message
CREATE OR REPLACE FUNCTION lockruntime.advance(
    k bytea, now bigint, but bigint, releaser text,
    OUT head bigint, OUT more boolean, OUT granted integer, OUT holders bigint, OUT present bigint, OUT first_end bigint, OUT last_end bigint,
    OUT here_ticket text, OUT here_number bigint, OUT here_token bigint
) LANGUAGE plpgsql AS $$
DECLARE
    h record := lockruntime.holding(k, now);
    w lockruntime.waiters;
    alive bigint;
    fence bigint;
    ends bigint;
    is_here boolean;
BEGIN
    holders := h.holders; present := h.present; first_end := h.first_end; last_end := h.last_end;
    granted := 0; more := false;
    LOOP
        SELECT * INTO w FROM lockruntime.waiters WHERE id = k ORDER BY number LIMIT 1;
        head := w.number;
        IF head IS NULL THEN
            DELETE FROM lockruntime.presence WHERE id = k;
            RETURN;
        END IF;
        alive := lockruntime.alive_until(k, w.ticket);
        IF alive <= now THEN
            DELETE FROM lockruntime.waiters WHERE id = k AND number < coalesce((
                SELECT number FROM lockruntime.waiters WHERE id = k AND lockruntime.alive_until(k, ticket) > now ORDER BY number LIMIT 1
            ), 9223372036854775807);
            CONTINUE;
        END IF;
        EXIT WHEN head = but;
        IF lockruntime.differs(holders, present, w.sharing) THEN
            -- its next request returns the reason
            DELETE FROM lockruntime.waiters WHERE id = k AND number = head;
            PERFORM lockruntime.wake(w.channel, w.ticket, head);
            CONTINUE;
        END IF;
        EXIT WHEN NOT lockruntime.fits(holders, present, w.sharing);
        more := granted = 64;
        EXIT WHEN more;
        DELETE FROM lockruntime.waiters WHERE id = k AND number = head;
        is_here := w.sharing IN (0, -1) AND left(w.ticket, 16) = releaser;
        ends := CASE WHEN is_here THEN now + w.lease ELSE least(now + w.lease, alive) END;
        fence := lockruntime.take_number(k, now, ends);
        IF is_here THEN
            here_ticket := w.ticket; here_number := head; here_token := fence;
        ELSE
            PERFORM lockruntime.wake(w.channel, w.ticket, head);
        END IF;
        INSERT INTO lockruntime.holders (token, until, lease, sharing, id, ticket, caller)
        VALUES (fence, ends, w.lease, w.sharing, k, w.ticket, w.caller);
        granted := granted + 1; holders := holders + 1; present := w.sharing;
        first_end := least(first_end, ends); last_end := greatest(last_end, ends);
    END LOOP;
END $$;

-- An acquire request for a key that somebody holds or waits for. The results are those of `acquire_batch`.
CREATE OR REPLACE FUNCTION lockruntime.contend(
    k bytea, now bigint, t text, queues boolean, wanted bigint, length bigint, alive_for bigint, most bigint, with_once boolean,
    wakes text, who bytea, OUT outcome text, OUT num bigint, OUT rank bigint, OUT remaining bigint
) LANGUAGE plpgsql AS $$
DECLARE
    a record;
    mine bigint;
    others boolean;
BEGIN
    UPDATE lockruntime.holders SET until = greatest(until, now + length) WHERE id = k AND ticket = t AND until > now RETURNING token INTO num;
    IF FOUND THEN outcome := 'held'; RETURN; END IF;
    -- All holders share the lock in the same way, so one that agrees is enough.
    IF wanted NOT IN (0, -1) AND wanted <> (SELECT sharing FROM lockruntime.holders WHERE id = k LIMIT 1) THEN
        a := lockruntime.holding(k, now);
        IF lockruntime.differs(a.holders, a.present, wanted) THEN
            outcome := 'differs'; num := a.present;
            DELETE FROM lockruntime.waiters WHERE id || decode(ticket, 'hex') = k || decode(t, 'hex');
            a := lockruntime.advance(k, now, NULL, NULL);
            RETURN;
        END IF;
    END IF;
    others := EXISTS (SELECT FROM lockruntime.waiters WHERE id = k);
    IF others THEN
        -- before any ticket is removed: a process that was paused keeps the places that it still has
        IF queues THEN PERFORM lockruntime.stay(k, left(t, 16), now, alive_for); END IF;
        SELECT number INTO mine FROM lockruntime.waiters WHERE id || decode(ticket, 'hex') = k || decode(t, 'hex');
    END IF;
    a := lockruntime.advance(k, now, mine, NULL);
    IF (a.head IS NULL OR a.head = mine) AND lockruntime.fits(a.holders, a.present, wanted) THEN
        outcome := 'held'; num := lockruntime.take_number(k, now, now + length);
        INSERT INTO lockruntime.holders (token, until, lease, sharing, id, ticket, caller) VALUES (num, now + length, length, wanted, k, t, who);
        IF a.head IS NOT NULL THEN
            DELETE FROM lockruntime.waiters WHERE id = k AND number = mine;
            -- the next tickets may be able to share the lock
            a := lockruntime.advance(k, now, NULL, NULL);
        END IF;
        RETURN;
    END IF;
    -- when one permit is free, or else the whole lock
    remaining := CASE WHEN wanted = a.present THEN a.first_end ELSE a.last_end END - now;
    outcome := 'busy';
    IF NOT queues THEN RETURN; END IF;
    IF mine IS NULL AND most IS NOT NULL AND (SELECT count(*) FROM lockruntime.waiters WHERE id = k) >= most THEN
        DELETE FROM lockruntime.waiters WHERE id = k
            AND left(ticket, 16) <> ALL (ARRAY(SELECT process FROM lockruntime.presence WHERE id = k AND until > now));
        SELECT count(*) INTO rank FROM lockruntime.waiters WHERE id = k;
        IF rank >= most THEN RETURN; END IF;
    END IF;
    outcome := 'queued'; num := mine;
    IF mine IS NULL THEN
        IF a.head IS NULL THEN PERFORM lockruntime.stay(k, left(t, 16), now, alive_for); END IF;
        num := lockruntime.take_number(k, now, NULL);
        INSERT INTO lockruntime.waiters (number, lease, sharing, once, id, ticket, channel, caller)
        VALUES (num, length, wanted, with_once, k, t, wakes, who);
    END IF;
    SELECT count(*) INTO rank FROM (SELECT FROM lockruntime.waiters WHERE id = k AND number < num LIMIT 1000) ahead;
END $$;

-- Takes the mutexes of a whole batch, in order, and then reads the clock. At the first mutex that is taken, it stops and returns NULL.
CREATE OR REPLACE FUNCTION lockruntime.open_keys(ids bytea[]) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM unnest(ids) k WHERE NOT pg_try_advisory_xact_lock(1819239275, lockruntime.mutex(k))) THEN RETURN NULL; END IF;
    RETURN lockruntime.clock();
END $$;

--   outcome   'held', 'queued', 'busy', 'differs', 'done', or 'late' if the time `latest` is over
--   num       the fencing token, the arrival number, the holders' sharing, or the result's size
--   rank      how many tickets are ahead; with 'busy', how many wait, if those are too many
--   stored    the result, if it is small. Sending a large one could block while this transaction has mutexes
--   found_header   with `interrupted`, the header of the other marks. The new mark inherits it, or its absence
CREATE OR REPLACE FUNCTION lockruntime.acquire_batch(
    patience bigint, ids bytea[], keys bytea[], tickets text[], latest bigint[], queues boolean[], sharings bigint[], leases bigint[],
    presences bigint[], max_waiters bigint[], onces boolean[], waited_as bigint[], mark_for bigint[], channels text[], callers bytea[],
    headers bytea[], starts bigint[]
) RETURNS TABLE (now bigint, outcome text, num bigint, rank bigint, remaining bigint, interrupted boolean, stored bytea, found_header bytea)
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    give_up bigint := lockruntime.start_batch(patience);
    durable boolean := false;
    k bytea;
    t text;
    c record;
    opened bigint;
    free integer[];
    granted bytea[];
    tokens bigint[];
    ignored text;
BEGIN
    -- From this size on, one statement for all free keys costs less than the loop.
    IF cardinality(ids) >= (CASE WHEN onces[1] THEN 4 ELSE 8 END) AND ids[1] <> ids[cardinality(ids)] THEN opened := lockruntime.open_keys(ids); END IF;
    IF opened IS NOT NULL THEN
        -- These subqueries have a LIMIT, so that the planner can't make them joins that read a whole table.
        free := ARRAY(
            SELECT i FROM generate_series(1, cardinality(ids)) i
            WHERE CASE WHEN opened > latest[i] OR ids[i] = ids[i - 1] OR ids[i] = ids[i + 1] THEN false
                       WHEN onces[i] AND (SELECT true FROM lockruntime.results WHERE id = ids[i] LIMIT 1) THEN false
                       WHEN mark_for[i] IS NOT NULL AND (SELECT true FROM lockruntime.marks WHERE id = ids[i] LIMIT 1) THEN false
                       WHEN (SELECT true FROM lockruntime.holders WHERE id = ids[i] LIMIT 1) THEN false
                       ELSE (SELECT true FROM lockruntime.waiters WHERE id = ids[i] LIMIT 1) IS NULL END);
    END IF;
    IF cardinality(free) > 0 THEN
        -- One statement grants all free keys, as the loop below would.
        WITH marked AS (
            INSERT INTO lockruntime.marks (expires, ended, id, ticket, header, started)
            SELECT opened + mark_for[i], false, ids[i], tickets[i], headers[i], starts[i] FROM unnest(free) i WHERE mark_for[i] IS NOT NULL),
        numbered AS (
            INSERT INTO lockruntime.locks AS l (last, expires, id, key) SELECT opened, opened + 7200000000, ids[i], keys[i] FROM unnest(free) i
            ON CONFLICT (id) DO UPDATE
            SET last = greatest(l.last + 1, opened), expires = CASE WHEN l.expires < opened + 3600000000 THEN excluded.expires ELSE l.expires END
            RETURNING last, array_position(ids, id) AS i),
        held AS (
            INSERT INTO lockruntime.holders (token, until, lease, sharing, id, ticket, caller)
            SELECT last, opened + leases[i], leases[i], sharings[i], ids[i], tickets[i], callers[i] FROM numbered RETURNING id, token)
        SELECT array_agg(id), array_agg(token) INTO granted, tokens FROM held;
    END IF;
    FOR i IN 1..cardinality(ids) LOOP
        k := ids[i]; t := tickets[i];
        outcome := NULL; rank := NULL; remaining := NULL; interrupted := false; stored := NULL; found_header := NULL;
        num := tokens[array_position(granted, k)];
        IF num IS NOT NULL THEN now := opened; outcome := 'held'; durable := true; RETURN NEXT; CONTINUE; END IF;
        now := CASE WHEN opened IS NULL THEN lockruntime.open_key(k, give_up) ELSE lockruntime.clock() END;
        IF now IS NULL OR now > latest[i] THEN
            outcome := 'late';
        ELSIF onces[i] THEN
            SELECT 'done', octet_length(result), CASE WHEN octet_length(result) <= 1024 THEN result END INTO outcome, num, stored
            FROM lockruntime.results WHERE id = k AND (until > now OR waited_as[i] <= last_waiter AND expires + 0 > now);
        END IF;
        IF outcome IS NULL THEN
            INSERT INTO lockruntime.locks (last, expires, id, key) VALUES (now, now + 7200000000, k, keys[i]) ON CONFLICT (id) DO NOTHING;
            IF FOUND THEN
                num := now;
            ELSIF NOT EXISTS (SELECT FROM lockruntime.holders WHERE id = k) AND NOT EXISTS (SELECT FROM lockruntime.waiters WHERE id = k) THEN
                num := lockruntime.next_number(k, now);
            END IF;
            IF num IS NOT NULL THEN
                outcome := 'held';
                INSERT INTO lockruntime.holders (token, until, lease, sharing, id, ticket, caller)
                VALUES (num, now + leases[i], leases[i], sharings[i], k, t, callers[i]);
            ELSE
                c := lockruntime.contend(
                    k, now, t, queues[i], sharings[i], leases[i], presences[i], max_waiters[i], onces[i], channels[i], callers[i]);
                outcome := c.outcome; num := c.num; rank := c.rank; remaining := c.remaining;
            END IF;
            -- each way to 'held' writes a row; a transaction without a write wouldn't wait for the log
            durable := durable OR outcome = 'held';
            IF outcome = 'held' AND mark_for[i] IS NOT NULL THEN
                INSERT INTO lockruntime.marks (expires, ended, id, ticket, header, started)
                SELECT now + mark_for[i], false, k, t, headers[i], starts[i] WHERE NOT EXISTS (SELECT FROM lockruntime.marks WHERE id = k);
                IF NOT FOUND THEN
                    SELECT header INTO found_header FROM lockruntime.marks
                    WHERE id = k AND expires + 0 > now AND (ticket <> t OR ended) AND header IS NOT NULL ORDER BY expires + 0 LIMIT 1;
                    interrupted := lockruntime.set_mark(k, now, t, mark_for[i]);
                    UPDATE lockruntime.marks SET header = CASE WHEN interrupted THEN found_header ELSE headers[i] END, started = starts[i]
                    WHERE id = k AND ticket = t AND NOT ended;
                END IF;
            END IF;
        END IF;
        RETURN NEXT;
    END LOOP;
    ignored := lockruntime.commit_as(durable);
END $$;

-- Also the request "withdraw".
--   alone     the releasing process may get the next lock in this reply
--   endings   'succeeded', 'failed', 'interrupted' or NULL
--   headers, starts   for the mark of an interrupted attempt, which may have expired while its function ran
--   outcome   'free', 'handed off', 'here', 'kept' or 'not held'
CREATE OR REPLACE FUNCTION lockruntime.release_batch(
    patience bigint, ids bytea[], tickets text[], withdraws boolean[], alone boolean[], keeps bigint[], endings text[], results bytea[],
    result_keeps bigint[], headers bytea[], starts bigint[]
) RETURNS TABLE (now bigint, outcome text, next_ticket text, next_number bigint, next_token bigint)
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    give_up bigint := lockruntime.start_batch(patience);
    durable boolean := false;
    k bytea;
    t text;
    ends bigint;
    shares boolean;
    has_queue boolean;
    held boolean;
    withdrawn boolean;
    a record;
    opened bigint;
    freed bytea[];
    ignored text;
BEGIN
    IF cardinality(ids) >= (CASE WHEN results[1] IS NULL THEN 8 ELSE 4 END) AND ids[1] <> ids[cardinality(ids)] THEN opened := lockruntime.open_keys(ids); END IF;
    IF opened IS NOT NULL THEN
        -- One statement frees all keys that their ticket holds alone and that nobody waits for, and stores their first results.
        WITH simple AS MATERIALIZED (
            SELECT i FROM generate_series(1, cardinality(ids)) i
            WHERE keeps[i] IS NULL AND ids[i] IS DISTINCT FROM ids[i - 1] AND ids[i] IS DISTINCT FROM ids[i + 1]
                AND CASE WHEN results[i] IS NULL THEN endings[i] IS NULL
                         ELSE endings[i] = 'succeeded' AND (SELECT true FROM lockruntime.results WHERE id = ids[i] LIMIT 1) IS NULL END
                AND (SELECT until > opened AND sharing IN (0, -1) FROM lockruntime.holders WHERE id = ids[i] AND ticket = tickets[i])
                AND (SELECT true FROM lockruntime.waiters WHERE id = ids[i] LIMIT 1) IS NULL),
        kept AS (
            INSERT INTO lockruntime.results (until, expires, id, result)
            SELECT opened + result_keeps[i], opened + result_keeps[i], ids[i], results[i] FROM simple WHERE results[i] IS NOT NULL RETURNING id),
        unmarked AS (DELETE FROM lockruntime.marks WHERE id = ANY (ARRAY(SELECT id FROM kept))),
        gone AS (DELETE FROM lockruntime.holders WHERE id = ANY (ARRAY(SELECT ids[i] FROM simple)) RETURNING id)
        SELECT ARRAY(SELECT id FROM gone), EXISTS (SELECT FROM kept) INTO freed, durable;
    END IF;
    FOR i IN 1..cardinality(ids) LOOP
        k := ids[i]; t := tickets[i];
        outcome := NULL; next_ticket := NULL; next_number := NULL; next_token := NULL; withdrawn := false;
        IF k = ANY (freed) THEN now := opened; outcome := 'free'; RETURN NEXT; CONTINUE; END IF;
        now := CASE WHEN opened IS NULL THEN lockruntime.open_key(k, give_up) ELSE lockruntime.clock() END;
        IF now IS NULL THEN RETURN NEXT; CONTINUE; END IF;
        IF withdraws[i] THEN
            DELETE FROM lockruntime.waiters WHERE id || decode(ticket, 'hex') = k || decode(t, 'hex');
            withdrawn := FOUND;
        END IF;
        IF endings[i] IS NOT NULL OR results[i] IS NOT NULL THEN
            durable := true;
            -- The usual case of `end_attempt`: the holder stores the key's first result, and nobody waits.
            INSERT INTO lockruntime.results (until, expires, id, result)
            SELECT now + result_keeps[i], now + result_keeps[i], k, results[i] FROM lockruntime.holders
            WHERE endings[i] = 'succeeded' AND results[i] IS NOT NULL AND id = k AND ticket = t AND until > now
                AND NOT EXISTS (SELECT FROM lockruntime.waiters WHERE id = k)
            ON CONFLICT (id) DO NOTHING;
            IF FOUND THEN
                DELETE FROM lockruntime.marks WHERE id = k;
            ELSE
                PERFORM lockruntime.end_attempt(k, now, t, endings[i], results[i], result_keeps[i]);
                IF endings[i] = 'interrupted' THEN
                    UPDATE lockruntime.marks SET header = headers[i], started = starts[i] WHERE id = k AND ticket = t AND ended;
                END IF;
            END IF;
        END IF;
        IF keeps[i] IS NOT NULL THEN
            UPDATE lockruntime.holders SET until = now + keeps[i] WHERE id = k AND ticket = t AND until > now;
            IF FOUND THEN
                UPDATE lockruntime.locks SET crowd_until = now + keeps[i] WHERE id = k AND crowd_until > now + keeps[i];
                outcome := 'kept'; durable := true; RETURN NEXT; CONTINUE;
            END IF;
        END IF;
        DELETE FROM lockruntime.holders WHERE id = k AND ticket = t
        RETURNING until, sharing NOT IN (0, -1), EXISTS (SELECT FROM lockruntime.waiters WHERE id = k) INTO ends, shares, has_queue;
        held := FOUND AND ends > now;
        outcome := CASE WHEN held THEN 'free' ELSE 'not held' END;
        IF shares THEN UPDATE lockruntime.locks SET crowd = crowd - 1 WHERE id = k AND counted = last; END IF;
        -- even if there was nothing to release: the ticket may have been in front of others
        IF has_queue IS NULL THEN has_queue := EXISTS (SELECT FROM lockruntime.waiters WHERE id = k); END IF;
        IF withdrawn OR has_queue THEN
            a := lockruntime.advance(k, now, NULL, CASE WHEN held AND alone[i] THEN left(t, 16) END);
            IF a.here_ticket IS NOT NULL THEN
                outcome := 'here'; durable := true;
                next_ticket := a.here_ticket; next_number := a.here_number; next_token := a.here_token;
            ELSIF held AND a.granted > 0 THEN
                outcome := 'handed off';
            END IF;
        END IF;
        RETURN NEXT;
    END LOOP;
    ignored := lockruntime.commit_as(durable);
END $$;

-- The two requests as clients without headers send them. The new functions have their own names, so that an older migration
-- that is applied again can't make them drop headers.
CREATE OR REPLACE FUNCTION lockruntime.acquire(
    patience bigint, ids bytea[], keys bytea[], tickets text[], latest bigint[], queues boolean[], sharings bigint[], leases bigint[],
    presences bigint[], max_waiters bigint[], onces boolean[], waited_as bigint[], mark_for bigint[], channels text[], callers bytea[]
) RETURNS TABLE (now bigint, outcome text, num bigint, rank bigint, remaining bigint, interrupted boolean, stored bytea)
LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY SELECT b.now, b.outcome, b.num, b.rank, b.remaining, b.interrupted, b.stored FROM lockruntime.acquire_batch(
        patience, ids, keys, tickets, latest, queues, sharings, leases, presences, max_waiters, onces, waited_as, mark_for, channels,
        callers, NULL, NULL) b;
END $$;

CREATE OR REPLACE FUNCTION lockruntime.release(
    patience bigint, ids bytea[], tickets text[], withdraws boolean[], alone boolean[], keeps bigint[], endings text[], results bytea[],
    result_keeps bigint[]
) RETURNS TABLE (now bigint, outcome text, next_ticket text, next_number bigint, next_token bigint)
LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY SELECT * FROM lockruntime.release_batch(
        patience, ids, tickets, withdraws, alone, keeps, endings, results, result_keeps, NULL, NULL);
END $$;

-- They run with the caller's rights. Default privileges could have taken this right away, and each role would then need a new GRANT.
GRANT EXECUTE ON FUNCTION lockruntime.take_number, lockruntime.open_keys, lockruntime.acquire_batch, lockruntime.release_batch TO PUBLIC;

-- All requests queue behind an ALTER TABLE that waits, so it only waits for a moment, and tries again after a pause. It comes last,
-- because its locks last until the commit. A database without keys has no requests, so there it gives up sooner.
-- Applying this file again locks nothing.
IF (SELECT count(*) < 5 FROM pg_catalog.pg_attribute WHERE attrelid IN ('lockruntime.locks'::regclass, 'lockruntime.marks'::regclass)
    AND attname IN ('counted', 'crowd', 'crowd_until', 'started', 'header')) THEN
    tries := CASE WHEN EXISTS (SELECT FROM lockruntime.locks) THEN 25 ELSE 3 END;
    FOR try IN 1..tries LOOP
        BEGIN
            PERFORM set_config('lock_timeout', '50ms', true);
            ALTER TABLE lockruntime.locks
                ADD COLUMN IF NOT EXISTS counted bigint, ADD COLUMN IF NOT EXISTS crowd bigint, ADD COLUMN IF NOT EXISTS crowd_until bigint;
            ALTER TABLE lockruntime.marks ADD COLUMN IF NOT EXISTS started bigint, ADD COLUMN IF NOT EXISTS header bytea;
            PERFORM set_config('lock_timeout', own_timeout, true);
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF try = tries THEN
                RAISE 'migration 5 could not lock the tables lockruntime.locks and lockruntime.marks, which a long transaction is using, such as that of pg_dump or a vacuum; nothing was changed, so migrate again when it has finished'
                    USING ERRCODE = 'lock_not_available';
            END IF;
            PERFORM pg_sleep(0.25);
        END;
    END LOOP;
END IF;

INSERT INTO lockruntime.migrations (number, name) VALUES (5, 'headers') ON CONFLICT DO NOTHING;
END $headers$;
