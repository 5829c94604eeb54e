-- The end of acquire.lua for a call with `once`: sets the mark of a ticket that has the lock.
-- Returns: {'HELD', now, token, 1 if another ticket has a mark, ticket}, or another reply of acquire.lua
local MOST_MARKS = 64
-- if the key has a foreign type, this fails before the ticket has the lock
redis.call('ZCARD', M)
local reply = acquire()
if type(reply) == 'string' then reply = { 'HELD', string.sub(reply, 60, 72) + 0, string.sub(reply, 60, 75), ARGV[1] } end
if reply[1] ~= 'HELD' or lasts == '' then return reply end
redis.call('ZREMRANGEBYSCORE', M, '-inf', reply[2])
redis.call('ZREM', M, ARGV[1])
local others = redis.call('ZCARD', M)
if others >= MOST_MARKS then redis.call('ZREM', M, redis.call('ZRANGE', M, '0', '0')[1]) end
redis.call('ZADD', M, reply[2] + lasts, ARGV[1])
expire_marks()
reply[4], reply[5] = others > 0 and 1 or 0, ARGV[1]
return reply
