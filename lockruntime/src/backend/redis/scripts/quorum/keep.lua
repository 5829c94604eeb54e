-- Stores the lock on one more node, for a ticket that has it on a majority. Only if the lock is free here, the node has no greater token,
-- and it hasn't lost its data: otherwise it may have granted the lock to another ticket before.
-- KEYS: 6 the marker
-- ARGV: 1 ticket, 2 token, 16 digits, 3 the rest of the record, 4 lease ms, 5 the last moment at which this
--       may be executed, ms of this server, 6 for how many ms a node that lost its data doesn't count, 7 and 8 run_id and start
--       of the server, see quarantine_left
-- Returns: {'STALE', now}, {'DONE', now}, {'REFUSED', now}
clock()
if now > tonumber(ARGV[5]) then return { 'STALE', now } end
local last = redis.call('GET', N)
if quarantine_left(ARGV[6], ARGV[7], ARGV[8]) > 0 or redis.call('EXISTS', L) == 1 or last and last > ARGV[2] then return { 'REFUSED', now } end
keep_number(ARGV[2])
put(ARGV[1], ARGV[2], ARGV[3], ARGV[4])
return { 'DONE', now }
