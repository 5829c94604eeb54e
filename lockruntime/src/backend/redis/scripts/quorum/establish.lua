-- Lets a node without data count from now on. Only called if no node of the quorum has data, so nothing can have been lost.
-- KEYS: 6 the marker
-- ARGV: 1 the last moment at which this may be executed, ms of this server, 2 for how many ms a node that lost its data doesn't count,
--       3 for how many ms the node may have been without data, 4 and 5 run_id and start of the server, see quarantine_left
-- Returns: {'STALE', now}, {'DONE', now} or {'OLD', now}
clock()
if now > tonumber(ARGV[1]) then return { 'STALE', now } end
local quarantine_ms = quarantine_left(ARGV[2], ARGV[4], ARGV[5])
if quarantine_ms > 0 and ARGV[2] - quarantine_ms >= tonumber(ARGV[3]) then return { 'OLD', now } end
mark(0, ARGV[4])
return { 'DONE', now }
