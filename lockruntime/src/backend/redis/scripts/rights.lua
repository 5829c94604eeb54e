-- Tries every command that the other scripts call, on keys that no lock has. Writes nothing.
-- KEYS: as in the prelude, for a lock with an empty key, which doesn't exist
-- ARGV: 1 the channel of this process, 2 a name, 3 a number, 4 another name
-- Returns: {seconds, microseconds, and for each refused command: its name, the server's error}
local L, Q, W, N, P = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local time = redis.pcall('TIME')
local reply = { time[1] or '0', time[2] or '0' }
local function try(name, ...)
  local result = redis.pcall(name, ...)
  if type(result) == 'table' and result.err then
    reply[#reply + 1] = name
    reply[#reply + 1] = result.err
  end
end
try('TIME')
try('EXISTS', L, Q)
try('GET', L)
try('GET', N)
try('GETRANGE', L, 10, 41)
try('SET', L, ARGV[2], 'XX', 'PX', ARGV[3])
try('SET', N, ARGV[2], 'XX', 'PX', ARGV[3])
try('PTTL', L)
try('PEXPIRE', L, ARGV[3])
try('PEXPIREAT', L, ARGV[3])
try('DEL', L)
try('ZADD', Q, 'XX', ARGV[3], ARGV[2])
try('ZCARD', Q)
try('ZRANGE', Q, 0, 0)
try('ZRANK', Q, ARGV[2])
try('ZREM', Q, ARGV[2])
try('ZREMRANGEBYSCORE', P, 1, 0)
try('ZSCORE', P, ARGV[2])
try('HSET', W, ARGV[2], ARGV[3], ARGV[4]) -- one value is missing on purpose: the server checks the right first, and then refuses the call
try('HGET', W, ARGV[2])
try('HDEL', W, ARGV[2])
try('PUBLISH', ARGV[1], '')
return reply
