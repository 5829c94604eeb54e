-- The first line of each script that uses the counter: how long the counter lasts in ms, and how many of its first digits are its epoch. The
-- first request of an epoch renews the expiry. 7 digits of microseconds change every 1,000 s. The setting `counter_life` replaces this line.
local COUNTER_LIFE, EPOCH = '3600000', 7
