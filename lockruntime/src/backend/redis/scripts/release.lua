-- Releases a lock: gives it to the next ticket, or frees it.
-- ARGV: 1 ticket, 2 (optional) for how many ms the lock stays locked, because of its min_hold
-- Returns: 'FREE' or {'FREE'}                       the lock is free
--          {'HANDOFF'}                              a ticket of another process has the lock
--          {'HANDOFF_HERE', ticket, number, token}  this ticket of the same process has the lock, for its full lease
--          {'KEPT'}                                 the lock stays locked, see argument 2
--          {'ABSENT'} or {'OTHER'}                  the ticket didn't hold the lock; if nobody did, the next ticket has it now
--          {'SHARED'}                               see the prelude
if ARGV[2] then
  local no = not_held(ARGV[1])
  if no then return no end
  redis.call('PEXPIRE', L, ARGV[2])
  return { 'KEPT' }
end
local reply = hand_off(ARGV[1], held)
-- a lock that was kept for min_hold may have expired a moment before this release, and the next ticket must not wait for a heartbeat
if reply[1] == 'ABSENT' and redis.call('EXISTS', L) == 0 and redis.call('EXISTS', Q) == 1 then
  clock()
  local name, arrival, entry, ends = head()
  if name and grant(name, arrival, entry, ends)[1] == 'SHARED' then return { 'SHARED' } end
  forget_presences()
end
return reply
