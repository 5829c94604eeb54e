-- Renews the lease of a held lock. Never creates a lock.
-- KEYS: 1 L   ARGV: 1 ticket and token, in the form of the record, 2 lease ms
-- Returns: the token if renewed, its negative if lost. So no other renewal takes the reply for its own if a proxy has lost a message.
local L, token = KEYS[1], tonumber(string.sub(ARGV[1], -16))
if redis.call('GETRANGE', L, '10', '74') ~= ARGV[1] then return -token end
if redis.call('PTTL', L) < tonumber(ARGV[2]) then redis.call('PEXPIRE', L, ARGV[2]) end
return token
