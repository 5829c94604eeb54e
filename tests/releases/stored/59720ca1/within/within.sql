-- lockruntime: all that `within`, its sweep and `lockctl` need of a database. Copy this file into your own migrations.
-- Run it in one transaction, and don't let your tool split it at semicolons.
-- It only adds, so you can run it again, also beside a running service.
-- To undo it, and to forget all results: DROP SCHEMA lockruntime CASCADE;
-- `transaction` and the storage postgres:// need the numbered migrations, which you can apply on top of this file.

DO $$ BEGIN
    -- Waits until no other transaction applies the schema. The number is "lockrunt" in ASCII.
    PERFORM pg_advisory_xact_lock(x'6c6f636b72756e74'::bigint);
    -- Reading a catalog makes this session notice a schema that was created during that wait.
    PERFORM FROM pg_catalog.pg_namespace LIMIT 1;
    -- CREATE SCHEMA IF NOT EXISTS needs the right to create schemas even if this one exists
    IF to_regnamespace('lockruntime') IS NULL THEN CREATE SCHEMA lockruntime; END IF;
END $$;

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
DO $$ BEGIN
    -- CREATE INDEX IF NOT EXISTS locks the table even if the index exists, which stalls all calls
    IF to_regclass('lockruntime.commits_expires') IS NULL THEN CREATE INDEX commits_expires ON lockruntime.commits (expires); END IF;
END $$;

-- The number of a key's gate: the advisory lock that each transaction of the key holds until its end.
CREATE OR REPLACE FUNCTION lockruntime.gate(id bytea) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT ('x' || encode(substr(id, 1, 8), 'hex'))::bit(64)::bigint
$$;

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

-- The functions run with the caller's rights. Default privileges could have taken this right away.
GRANT EXECUTE ON FUNCTION lockruntime.gate, lockruntime.claim, lockruntime.key_text, lockruntime.duration, lockruntime.row_end,
    lockruntime.take_gates, lockruntime.claim_is_gone, lockruntime.sweep_commits TO PUBLIC;
