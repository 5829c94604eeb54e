-- The end of acquire.lua for a call with `once`: sets the mark of a ticket that has the lock.
-- Returns: {'HELD', now, token, 1, their header or '', ticket} if other tickets have marks
--          {'FAILED', error, ticket} if the ticket has the lock, and perhaps its mark, but a command has failed
--          or else a reply of acquire.lua
local MOST_MARKS = 64
-- If a key has a foreign type, these fail before the ticket has the lock.
redis.call('ZCARD', M)
redis.call('HGET', F, '')
local reply = acquire()
if type(reply) == 'string' then reply = { 'HELD', string.sub(reply, 60, 72) + 0, string.sub(reply, 60, 75), ARGV[1] } end
if reply[1] ~= 'HELD' or lasts == '' then return reply end
-- Redis doesn't undo the writes of a script that fails, so the caller must hear that it has to withdraw.
local is_set, problem = pcall(function()
  for _, expired in ipairs(redis.call('ZRANGE', M, '-inf', reply[2], 'BYSCORE')) do unmark(expired) end
  redis.call('ZREM', M, ARGV[1])
  local others = redis.call('ZCARD', M)
  if others == 0 then
    redis.call('DEL', F)
  else
    -- The new mark inherits the header, so that it stays when the first mark has expired.
    local _, header = read_labels(reply[2])
    label = string.match(label, '^%d* ') .. header
    reply[4], reply[5], reply[6] = 1, header, ARGV[1]
    if others >= MOST_MARKS then unmark(redis.call('ZRANGE', M, '0', '0')[1]) end
  end
  redis.call('ZADD', M, reply[2] + lasts, ARGV[1])
  redis.call('HSET', F, ARGV[1], label)
  expire_marks()
end)
if is_set then return reply end
return { 'FAILED', type(problem) == 'table' and problem.err or problem, ARGV[1] }
