-- The first part of release.lua, for the usual case: this ticket holds the lock, and nobody waits.
-- ARGV as in release.lua.
if ARGV[2] == '' and not ARGV[3] and redis.call('EXISTS', KEYS[2]) == 0
  and redis.call('GETRANGE', KEYS[1], '10', 9 + #ARGV[1]) == ARGV[1] then
  redis.call('DEL', KEYS[1])
  return 'HAD'
end
