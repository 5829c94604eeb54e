-- Reads one lock for a list. Changes nothing.
-- ARGV: 1 the largest number of tickets to return
-- Returns: {server's clock in microseconds, record ('' if there is none, nil if it isn't a string), expiry in ms (-1 for never), number of
--          waiting tickets, arrival number of the first ticket, of the second, ...}
clock()
local record = redis.pcall('GET', L)
if type(record) == 'table' then record = false else record = record or '' end
local reply = { micros, record, redis.call('PTTL', L), redis.call('ZCARD', Q) }
local members = redis.call('ZRANGE', Q, 0, ARGV[1] - 1, 'WITHSCORES')
for i = 2, #members, 2 do
  reply[#reply + 1] = string.format('%.0f', members[i])
end
return reply
