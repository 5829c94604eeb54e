-- Functions that give the lock to the next ticket. Follows prelude.lua.
local put_shared -- stores a holder that may share the lock; only defined in shared/

-- How many tickets may share a lock, from the rest of its record: nil for an exclusive lock, 0 for readers (no limit), or the permits.
local function limit_of(rest)
  if string.byte(rest, 3) == 107 then return nil end -- the first field is "key", so the lock is exclusive
  if string.sub(rest, 1, 17) == ',"access":"read",' then return 0 end
  return tonumber(string.match(rest, '^,"permits":(%d+),'))
end

-- The first living ticket, its number, its entry in W, and until when its process counts as alive. Removes the dead tickets before it, up to
-- a limit. The fifth value is true if the limit was reached before a living ticket was found.
local function head()
  local first = redis.call('ZRANGE', Q, '0', '0', 'WITHSCORES')
  if #first == 0 then return nil end
  local ends, entry = presence_of(first[1]), redis.call('HGET', W, first[1])
  if ends and entry then return first[1], first[2], entry, ends end
  local names = redis.call('ZRANGE', Q, 0, DROPS - 1, 'WITHSCORES')
  local dead, present = {}, {}
  local found
  for i = 1, #names, 2 do
    local process = string.sub(names[i], -32, -17)
    if present[process] == nil then present[process] = presence_of(names[i]) or false end
    entry = present[process] and redis.call('HGET', W, names[i])
    if entry then
      found, ends = i, present[process]
      break
    end
    dead[#dead + 1] = names[i]
  end
  redis.call('ZREM', Q, unpack(dead))
  redis.call('HDEL', W, unpack(dead))
  if found then return names[found], names[found + 1], entry, ends end
  return nil, nil, nil, nil, #names == 2 * DROPS
end

local function drop(name)
  if redis.call('ZREM', Q, name) == 1 then redis.call('HDEL', W, name) end
end

-- Deletes the presences if the queue is empty. Only call this at the end of a script: a ticket that joins the queue needs its presence.
local function forget_presences()
  if redis.call('EXISTS', Q) == 0 then redis.call('DEL', P) end
end

-- Gives the lock to a waiting ticket. If it belongs to the same process as the ticket `by`, which releases the lock, it gets the lock for its
-- full lease, and is returned. Any other ticket gets a message, which can be lost. So its lease isn't longer than the presence of its process,
-- until its next acquire request sets the whole lease.
-- Deletes before it writes, so that a server without free memory can't stop a handoff in the middle.
local function grant(name, arrival, entry, ends, by)
  -- without a pattern, which would read the whole record
  local space, comma = string.find(entry, ' ', 1, true), string.find(entry, ',', 1, true)
  local lease, rest = string.sub(entry, 1, space - 1), string.sub(entry, comma)
  if not put_shared and limit_of(rest) then return { 'SHARED' } end
  local ticket = string.sub(name, -32)
  local number = next_number()
  if #arrival ~= 16 then arrival = string.format('%016.0f', arrival) end -- servers format scores in different ways
  drop(name)
  keep_number(number)
  if by and string.sub(by, 1, 16) == string.sub(ticket, 1, 16) then
    put(ticket, number, rest, lease)
    return { 'HANDOFF_HERE', ticket, arrival, number }
  end
  local put_holder = put_shared or put
  put_holder(ticket, number, rest, math.min(lease, ends - now))
  local channel = string.sub(entry, space + 1, comma - 1)
  -- last, and with pcall: if the user may not publish, the handoff has still succeeded
  if channel ~= '' then redis.pcall('PUBLISH', channel, ticket .. ' ' .. arrival .. ' ' .. number) end
  return { 'HANDOFF' }
end

-- Why `ticket` doesn't hold the lock; nil if it does.
local function not_held(ticket)
  local record = redis.call('GETRANGE', L, '0', '75')
  if record == '' then return { 'ABSENT' } end
  if not is_ours(record) or owner_of(record) ~= ticket then
    return { owner_of(record) == ALL and 'SHARED' or 'OTHER' }
  end
end

-- Releases the lock of `ticket`: gives it to the first living ticket, or frees it. `checked`: it holds the lock, and others wait.
local function hand_off(ticket, checked)
  if not checked then
    local no = not_held(ticket)
    if no then return no end
    if redis.call('EXISTS', Q) == 0 then
      redis.call('DEL', L)
      return { 'FREE' }
    end
  end
  clock()
  local name, arrival, entry, ends = head()
  local reply = name and grant(name, arrival, entry, ends, ticket) or { 'FREE' }
  if not name then redis.call('DEL', L) end
  forget_presences()
  return reply
end
