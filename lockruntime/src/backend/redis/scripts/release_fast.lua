-- The first part of release.lua, for the usual case: this ticket holds the lock, and nobody waits. It comes first because it is faster.
-- ARGV as in release.lua.
local held = not ARGV[2] and redis.call('GETRANGE', KEYS[1], '10', '41') == ARGV[1]
local waiting = held and redis.call('ZCARD', KEYS[2])
if waiting == 0 then
  redis.call('DEL', KEYS[1])
  return 'FREE'
end
