CREATE TABLE payments (id bigserial PRIMARY KEY, payer bigint, cents bigint);
