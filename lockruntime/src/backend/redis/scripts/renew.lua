-- Renews the lease of a held lock. Never creates a lock.
-- KEYS: 1 L   ARGV: 1 ticket and token, in the form of the record, 2 lease ms   Returns: 1 renewed, 0 lost
local L = KEYS[1]
if redis.call('GETRANGE', L, '10', '74') ~= ARGV[1] then return 0 end
if redis.call('PTTL', L) < tonumber(ARGV[2]) then redis.call('PEXPIRE', L, ARGV[2]) end
return 1
