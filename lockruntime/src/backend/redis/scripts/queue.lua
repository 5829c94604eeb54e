-- Functions for tickets that wait. Follows prelude.lua.

-- The process counts as alive for `presence` ms from now on. `waits`: it has tickets here already. Returns until when the queue's keys are
-- kept, ms of this server. They expire together, and never before twice any presence.
-- A server without free memory refuses a script if its first write needs memory, but not if only later ones do. So if tickets wait, the first
-- write is a PEXPIREAT, which needs none.
local function extend_presence(process, presence, waits)
  local length, ends = math.max(redis.call('PTTL', Q), 2 * presence), nil
  -- as `store` in prelude.lua
  repeat
    ends, length = string.format('%.0f', now + length), length * 2
    if waits then redis.call('PEXPIREAT', Q, ends) end
    -- GT, so that a request with a shorter presence can't undo a longer one, on which another
    -- ticket of this process still counts.
    redis.call('ZADD', P, 'GT', now + presence, process)
    redis.call('PEXPIREAT', P, ends)
  until redis.call('EXISTS', P) == 1
  if waits then
    redis.call('PEXPIREAT', W, ends)
    redis.call('ZREMRANGEBYSCORE', P, '-inf', now)
  end
  return ends
end

-- Whether at least `max_waiters` tickets wait. Each call checks another part of the queue, and removes the dead tickets there.
local function full(max_waiters)
  local waiting = redis.call('ZCARD', Q)
  if waiting < max_waiters or waiting == 0 then return waiting >= max_waiters end
  local from = DROPS * (micros % math.ceil(waiting / DROPS))
  local dead, present = {}, {}
  for _, name in ipairs(redis.call('ZRANGE', Q, from, from + DROPS - 1)) do
    local process = string.sub(name, -32, -17)
    if present[process] == nil then present[process] = presence_of(name) or false end
    if not present[process] then dead[#dead + 1] = name end
  end
  if #dead > 0 then
    redis.call('ZREM', Q, unpack(dead))
    redis.call('HDEL', W, unpack(dead))
  end
  return waiting - #dead >= max_waiters
end

-- Adds a ticket to the queue under this number, or replaces its entry in W. `ends`: what `extend_presence` returned.
local function enqueue(name, number, entry, ends)
  -- the hash first: if its key has a foreign type, this fails before the ticket is in the queue
  redis.call('HSET', W, name, entry)
  redis.call('ZADD', Q, number, name)
  redis.call('PEXPIREAT', W, ends)
  redis.call('PEXPIREAT', Q, ends)
end
