-- Acquires the lock on one node of a quorum, under a token that is the same on all nodes.
-- KEYS: 6 the marker, see prelude.lua
-- ARGV: 1 to 4 as in ../acquire.lua, 5 the token, 16 digits, 6 arrival number, 7 for how many ms a node that lost its data doesn't count,
--       8 and 9 run_id and start of the server, see quarantine_left
-- Returns: {'STALE', now}                         the request came too late; nothing was changed
--          {'HELD', now, token}                   the ticket has the lock here, under this token
--          {'OLD', now, last}                     the token isn't greater than `last`, the node's last one
--          {'EMPTY', now, left}                   the node has no data, and may have lost a lock; it counts again after `left` ms
--          {'TAKEN', now, left, owner, rank}      another ticket has the lock, or waits before this one; owner: '' if the lock is free
--          {'FULL', now, left, waiting}           the queue is full
local token, arrival = ARGV[5], ARGV[6]
clock()
if now > tonumber(latest) then return { 'STALE', now } end
local quarantine_ms = quarantine_left(ARGV[7], ARGV[8], ARGV[9])
local record, left, owner = redis.call('GET', L), 0, ''
if record then
  if not is_ours(record) then return redis.error_reply('FOREIGN ' .. L .. ' holds something that is not ours') end
  owner, left = owner_of(record), redis.call('PTTL', L)
  -- from an earlier attempt of this ticket
  if owner == ticket then
    if quarantine_ms > 0 then return { 'EMPTY', now, quarantine_ms } end
    if string.sub(record, 60, 75) >= token then return { 'OLD', now, string.sub(record, 60, 75) } end
    -- The counter can be greater than the token of a copy, see keep.lua.
    local last = redis.call('GET', N)
    if last and last >= token then return { 'OLD', now, last } end
    keep_number(token)
    put(ticket, token, rest, math.max(left, lease))
    return { 'HELD', now, token }
  end
end

-- A late copy of an earlier attempt must not leave its ticket in the queue of a free lock.
if not record and quarantine_ms == 0 and redis.call('EXISTS', Q) == 0 then
  local last = redis.call('GET', N)
  if last and last >= token then return { 'OLD', now, last } end
end

if mode == 'queue' then
  local waits = redis.call('ZSCORE', Q, own_name)
  local ends = extend_presence(string.sub(ticket, 1, 16), presence, waits)
  if waits then
    -- with a greater number here than in its process, every heartbeat would show the ticket as no longer waiting
    redis.call('ZADD', Q, 'LT', arrival, own_name)
  else
    if max_waiters ~= '' and (record or head()) and full(tonumber(max_waiters)) then return { 'FULL', now, left, redis.call('ZCARD', Q) } end
    -- join the queue first: all nodes sort it in the same way, and its first ticket may have the lock
    enqueue(own_name, arrival, lease .. ' ' .. channel .. rest, ends)
  end
end
local first, _, _, _, more = head()
if record or more or (first and first ~= own_name) then
  return { 'TAKEN', now, left, owner, redis.call('ZRANK', Q, own_name) or redis.call('ZCARD', Q) }
end
-- a node without data only matters if the lock seems to be free
if quarantine_ms > 0 then return { 'EMPTY', now, quarantine_ms } end

local last = redis.call('GET', N)
if last and last >= token then return { 'OLD', now, last } end
if mode == 'queue' then
  drop(own_name)
  forget_presences()
end
keep_number(token)
put(ticket, token, rest, lease)
return { 'HELD', now, token }
