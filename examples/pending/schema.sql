CREATE TABLE accounts (
    id bigint PRIMARY KEY,
    balance bigint NOT NULL CONSTRAINT has_funds CHECK (balance >= 0)
);

CREATE TABLE payments (
    id text PRIMARY KEY DEFAULT gen_random_uuid(), -- the reference that the bank gets
    account bigint NOT NULL CONSTRAINT has_account REFERENCES accounts,
    request text NOT NULL, -- the client's Idempotency-Key
    barcode text, -- NULL for a withdrawal
    cents bigint NOT NULL CHECK (cents > 0),
    state text NOT NULL DEFAULT 'new', -- then sent, and then paid, failed or returned
    is_open boolean GENERATED ALWAYS AS (state IN ('new', 'sent')) STORED,
    is_disputed boolean NOT NULL DEFAULT false,
    changed_at timestamptz NOT NULL DEFAULT now(),
    check_at timestamptz NOT NULL DEFAULT now(),
    is_acknowledged boolean NOT NULL DEFAULT false -- the bank has answered "pending"
);

CREATE UNIQUE INDEX one_per_request ON payments (account, request);
CREATE UNIQUE INDEX one_per_boleto ON payments (barcode) WHERE is_open OR state = 'paid';
CREATE UNIQUE INDEX one_open_withdrawal ON payments (account) WHERE is_open AND barcode IS NULL;

CREATE INDEX watched ON payments (is_open, check_at)
WHERE is_open OR check_at - changed_at < '91 days';
CREATE INDEX disputes ON payments (account) WHERE is_disputed;

-- During a dispute, nobody knows the account's balance, or whether the boleto is paid. A unique
-- index can't block them, because the next attempt may exist before the dispute starts.
CREATE FUNCTION is_blocked(bigint, text) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (SELECT FROM payments WHERE is_disputed AND (account = $1 OR barcode = $2));

CREATE VIEW needs_a_person AS
SELECT * FROM payments WHERE is_disputed
    OR (is_open AND NOT is_acknowledged AND changed_at < now() - interval '10 minutes')
    OR (is_open AND changed_at < now() - interval '1 day');
