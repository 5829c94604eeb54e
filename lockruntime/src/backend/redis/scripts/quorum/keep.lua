-- Copies the lock to one more node, for a ticket that has it on a majority. Only if the lock is free
-- here, and the node hasn't lost its data: otherwise it may have granted the lock to another ticket.
-- KEYS: 6 the marker
-- ARGV: 1 ticket, 2 token, 16 digits, 3 the rest of the record, 4 lease ms, 5 the last moment at which this
--       may be executed, ms of this server, 6 for how many ms a node that lost its data doesn't count, 7 and 8 run_id and start
--       of the server, see quarantine_left
-- Returns: {'STALE', now}, {'DONE', now}, {'TAKEN', now}, or {'EMPTY', now, left} as in acquire.lua
clock()
if now > tonumber(ARGV[5]) then return { 'STALE', now } end
local quarantine_ms = quarantine_left(ARGV[6], ARGV[7], ARGV[8])
if quarantine_ms > 0 then return { 'EMPTY', now, quarantine_ms } end
local record = redis.call('GET', L)
if record then
  -- An earlier copy may only have its first, short lease.
  local is_copy = is_ours(record) and owner_of(record) == ARGV[1] and string.sub(record, 60, 75) == ARGV[2]
  return { is_copy and 'DONE' or 'TAKEN', now }
end
-- A greater counter is that of a rival's vote, which was returned. It must never be lowered.
local last = redis.call('GET', N)
if not last or last <= ARGV[2] then keep_number(ARGV[2]) end
put(ARGV[1], ARGV[2], ARGV[3], ARGV[4])
return { 'DONE', now }
