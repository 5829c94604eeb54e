-- Functions for locks with several holders: permits, and readers. All tickets wait in the same queue as for an exclusive lock. While a lock
-- is shared, the owner in L is ALL, and L contains the limit of holders, the newest token, and the expiry of the last lease. So scripts
-- for exclusive locks find the lock held by somebody else.
--   the last key but one  H  sorted set  ticket -> when its lease ends, ms of this server
--   the last key          R  hash        ticket -> its token, then the rest of its record
-- H and R are only valid while the owner in L is ALL.
local H, R = KEYS[#KEYS - 1], KEYS[#KEYS]

local record, owner, limit -- L, its owner, and how many may hold the lock if the owner is ALL

-- Lets the keys expire at the end of the last lease, but not before `least`.
local function expire(least)
  local last = redis.call('ZRANGE', H, -1, -1, 'WITHSCORES')[2]
  local ends = math.max(tonumber(last or 0), least)
  for _, key in ipairs({ L, H, R }) do redis.call('PEXPIREAT', key, ends) end
end

-- Removes holders whose lease is over, up to a limit a call.
local function drop_ended()
  local first = redis.call('ZRANGE', H, 0, 0, 'WITHSCORES')[2]
  if not first or tonumber(first) > now then return end
  local holders, ended = redis.call('ZRANGE', H, 0, DROPS - 1, 'WITHSCORES'), {}
  for i = 1, #holders, 2 do
    if tonumber(holders[i + 1]) <= now then ended[#ended + 1] = holders[i] end
  end
  redis.call('ZREM', H, unpack(ended))
  redis.call('HDEL', R, unpack(ended))
end

-- Frees the lock if there is no holder left.
local function free_if_empty()
  if redis.call('ZCARD', H) > 0 then return false end
  redis.call('DEL', L)
  owner, limit = nil, nil
  return true
end

-- Reads who holds the lock. Call clock() first.
local function read_owner()
  record, owner, limit = redis.call('GET', L), nil, nil
  if not record then return end
  if not is_ours(record) then error('FOREIGN ' .. L .. ' holds something that is not ours') end
  owner = owner_of(record)
  if owner ~= ALL then return end
  limit = limit_of(string.sub(record, 76))
  drop_ended()
  free_if_empty()
end

-- If `ticket` is one of several holders: when its lease ends, and its token.
local function held(ticket)
  local ends = tonumber(redis.call('ZSCORE', H, ticket) or 0)
  local stored = redis.call('HGET', R, ticket)
  if ends > now and stored then return ends, string.sub(stored, 1, 16) end
end

-- Changes the end of one of several leases. The expiry comes first: a server without free memory refuses a script only if its first write
-- needs memory.
local function move(ticket, ends)
  expire(ends)
  redis.call('ZADD', H, ends, ticket)
end

-- Stores an exclusive holder, or one of several.
function put_shared(ticket, number, rest, length)
  local own_limit = limit_of(rest)
  if not own_limit then
    owner, limit = ticket, nil
    return put(ticket, number, rest, length)
  end
  if owner ~= ALL then
    -- if these keys have a foreign type, this fails before anything is deleted
    redis.call('ZCARD', H)
    redis.call('HGET', R, ticket)
    -- old holders, which no longer count
    redis.call('DEL', H, R)
  end
  owner, limit = ALL, own_limit
  redis.call('HSET', R, ticket, number .. rest)
  redis.call('ZADD', H, put(ALL, number, rest, length), ticket)
  expire(0)
end

-- Whether one more ticket may hold the lock. `own_limit` is its limit_of: nil if it wants an exclusive lock.
local function fits(own_limit)
  if not owner then return true end
  return own_limit and own_limit == limit and (limit == 0 or redis.call('ZCARD', H) < limit)
end

-- Gives the lock to the next tickets, as many as may share it, up to a limit a call. Stops at the ticket `own_name`.
-- Returns whether any ticket got the lock, the first ticket after that, its number, and whether the limit was reached.
local function advance(own_name)
  local given = false
  for _ = 1, DROPS do
    local first, arrival, entry, ends, more = head()
    if not first then return given, nil, nil, more end
    local first_limit = limit_of(string.match(entry, ',.*$'))
    if first ~= own_name and owner == ALL and first_limit and first_limit ~= limit then
      -- it wants to share the lock in another way: its next heartbeat shows that it left the queue, and its next request returns the reason
      drop(first)
    elseif first == own_name or not fits(first_limit) then
      return given, first, arrival
    else
      grant(first, arrival, entry, ends)
      given = true
    end
  end
  return given, nil, nil, true
end

-- Releases the lock of `ticket`, exclusive or shared, or keeps it locked for `keep` ms. Even if the ticket held nothing, the next tickets may
-- get the lock now, because this one may have been before them in the queue.
local function release(ticket, keep)
  local foreign = redis.call('GET', L)
  if foreign and not is_ours(foreign) then return { 'OTHER' } end
  read_owner()
  local reply = owner and 'OTHER' or 'ABSENT'
  if owner == ticket then
    if keep then
      redis.call('PEXPIRE', L, keep)
      return { 'KEPT' }
    end
    redis.call('DEL', L)
    owner, reply = nil, 'FREE'
  elseif owner == ALL and held(ticket) then
    if keep then
      move(ticket, now + keep)
      expire(0)
      return { 'KEPT' }
    end
    redis.call('ZREM', H, ticket)
    redis.call('HDEL', R, ticket)
    if not free_if_empty() then expire(0) end
    reply = 'FREE'
  end
  if advance() and reply == 'FREE' then reply = 'HANDOFF' end
  forget_presences()
  return { reply }
end
