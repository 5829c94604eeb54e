-- Compares the marker with what a process remembers. `durability/marker.rs` has the invariants.
-- KEYS: 1 the marker
-- ARGV: 1 a new id, 2 the TTL in ms, and only if a payment has started in the process: 3 the id of its last payment,
--       4 the id that it has last accepted, 5 how many ms ago it did
-- Returns: the marker's id, or 'lost'
local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local stored = redis.call('GET', KEYS[1])
local value = stored
if stored == 'cleared' then
  value = ARGV[1] .. ' ' .. now
elseif not stored then
  value = ARGV[3] and 'lost' or ARGV[1]
elseif ARGV[3] and stored ~= ARGV[3] and stored ~= ARGV[4] then
  local cleared_at = tonumber(string.match(stored, ' (%d+)$'))
  local is_newly_cleared = cleared_at and now - cleared_at <= tonumber(ARGV[5])
  if not is_newly_cleared then value = 'lost' end
end
if value ~= stored then
  local written = redis.pcall('SET', KEYS[1], value, 'PX', ARGV[2])
  -- A loss stops this process even if the server refuses writes.
  if written.err and value ~= 'lost' then return written end
elseif redis.call('PTTL', KEYS[1]) < ARGV[2] / 2 then
  -- A server that refuses writes still has its data.
  redis.pcall('PEXPIRE', KEYS[1], ARGV[2])
end
return value
