-- Keeps all tickets of a process alive on these locks. Also gives a free lock to the first living ticket: this is how the next ticket gets
-- the lock if its holder has died.
-- KEYS: the five keys of each lock   ARGV: 1 process, 2 presence ms
-- Returns: {now, for each lock {first, left, more, ticket}}
--                                                     first: arrival number of the first waiting ticket, or 0;
--                                                     left: the rest of the holder's lease, ms;
--                                                     more: 1 if another call has to remove more dead tickets;
--                                                     ticket: the first waiting ticket, if it is known; a quorum needs it
--          {'SHARED'} instead of a lock's values      see the prelude
--          {'ERROR'} instead of a lock's values       an acquire request for one of its tickets returns the error
clock()

local function heartbeat()
  if redis.call('EXISTS', Q) == 0 then return { '0', redis.call('PTTL', L), 0 } end
  extend_presence(ARGV[1], ARGV[2], true)
  local first, arrival, entry, ends, more = head()
  local record = redis.call('GET', L)
  if record and not is_ours(record) then return { 'ERROR' } end
  if record and owner_of(record) == ALL then return { 'SHARED' } end
  if first and not record then
    if grant(first, arrival, entry, ends)[1] == 'SHARED' then return { 'SHARED' } end
    first, arrival = unpack(redis.call('ZRANGE', Q, '0', '0', 'WITHSCORES'))
  end
  forget_presences()
  -- this ticket may be dead, which doesn't matter: the living ones have greater numbers
  if more then arrival = redis.call('ZRANGE', Q, '0', '0', 'WITHSCORES')[2] end
  return { string.format('%.0f', arrival or 0), redis.call('PTTL', L), more and 1 or 0, first and string.sub(first, -32) }
end

local replies = { now }
for i = 1, #KEYS, 5 do
  L, Q, W, N, P = KEYS[i], KEYS[i + 1], KEYS[i + 2], KEYS[i + 3], KEYS[i + 4]
  -- catch errors: one lock's error must not stop the heartbeats of the others
  local ok, reply = pcall(heartbeat)
  replies[#replies + 1] = ok and reply or { 'ERROR' }
end
return replies
