-- Releases a ticket's lock on one node of a quorum, and sends the next ticket a message to try.
-- ARGV: 1 the part of the record that must match: the ticket, or the ticket with the token of one attempt,
--       2 name of the ticket if it also leaves the queue, or ''; if the ticket is first, you may pass its owner token instead,
--       3 (optional) for how many ms the lock stays locked
-- Returns: 'HAD' the ticket had the lock here, 'HAD_NOT' it didn't; words, so that the reply can't be taken for a renewal's
if ARGV[2] ~= '' then
  local first = #ARGV[2] == 32 and redis.call('ZRANGE', Q, '0', '0')[1]
  drop(first and string.sub(first, -32) == ARGV[2] and first or ARGV[2])
  forget_presences()
end
local record = redis.call('GET', L)
local ours = record and string.sub(record, 11, 10 + #ARGV[1]) == ARGV[1]
if ours and ARGV[3] then
  redis.call('PEXPIRE', L, ARGV[3])
  return 'HAD'
end
if record and not ours then return 'HAD_NOT' end
-- a try that left nothing here changes nothing: the first in the queue already got a message
if not ours and #ARGV[1] > 32 and ARGV[2] == '' then return 'HAD_NOT' end
redis.call('DEL', L)
clock()
local first, arrival, entry = head()
if first then grant(first, arrival, entry) end
return ours and 'HAD' or 'HAD_NOT'
