CREATE TABLE shows (
    id bigint PRIMARY KEY,
    cents bigint NOT NULL CHECK (cents > 0),
    seats bigint NOT NULL CHECK (seats >= 0)
);

CREATE TABLE orders (
    id bigint PRIMARY KEY,
    buyer bigint NOT NULL,
    show bigint NOT NULL REFERENCES shows,
    state text NOT NULL DEFAULT 'held' CHECK (state IN ('held', 'paid', 'cancelled')),
    expires timestamptz NOT NULL DEFAULT now() + interval '10 minutes',
    -- The fencing token of the latest payment.
    token bigint NOT NULL DEFAULT 0
);
