-- Acquires the lock if it is free and no living ticket waits before this one. Otherwise adds the ticket to the queue, or refuses it. Can be
-- repeated at any time.
-- ARGV: 1 ticket, 2 the rest of the record, from the comma after the token on, 3 lease ms,
--       4 '<the last moment at which this may be executed, ms of this server> <presence ms> <queue or reject>
--          <how many tickets may wait, or nothing> <channel or nothing> <name of the ticket, without the ticket>'
-- Returns: the record                                 the ticket has the lock; its token is also the server's clock
--          {'STALE', now}                             the request came too late; nothing was changed
--          {'HELD', now, token, ticket}               the ticket has the lock, for at least its lease
--          {'WAIT', now, number, rank, left, ticket}  the ticket waits; left: the rest of the holder's lease, ms
--          {'BUSY', now, left, -1, ticket}            somebody has the lock or waits for it; the ticket isn't stored; left -1: unknown
--          {'BUSY', now, left, waiting, ticket}       the queue is full; the ticket isn't stored
--          {'SHARED', now}                            see the prelude
-- A reply that decides a call names its ticket, so that no other call takes it for its own if a proxy has lost a message.
-- acquire_unheld.lua follows, for a lock that nobody has.
clock(time) -- acquire_fast.lua, which runs first in this script, has already read TIME into `time`
if now >= latest + 0 then return { 'STALE', now } end -- as acquire_fast.lua compares it

local record = redis.call('GETRANGE', L, '0', '75')
local held = record ~= '' or redis.call('EXISTS', L) == 1
if held then
  if not is_ours(record) then return redis.error_reply('FOREIGN ' .. L .. ' holds something that is not ours') end
  if owner_of(record) == ticket then
    if redis.call('PTTL', L) < tonumber(lease) then redis.call('PEXPIRE', L, lease) end
    return { 'HELD', now, string.sub(record, 60, 75), ticket }
  end
end

local waits = redis.call('ZSCORE', Q, own_name)
-- before dead tickets are removed, so that a process that was paused keeps its places
if mode == 'queue' then queue_ends = extend_presence(string.sub(ticket, 1, 16), presence, waits) end
if held then return join(waits, redis.call('PTTL', L)) end
