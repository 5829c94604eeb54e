-- Functions for all scripts of a lock. A lock has five keys, all in one slot:
--   KEYS[1] L  string      the record: {"owner":"<ticket>","fencingToken":<16 digits>,...}; owner and token have fixed positions
--   KEYS[2] Q  sorted set  name of a waiting ticket -> its arrival number
--   KEYS[3] W  hash        name of a waiting ticket -> what is needed to give it the lock: <lease ms> <channel>,"key":...}
--   KEYS[4] N  string      the last number; arrival numbers and fencing tokens use the same counter
--   KEYS[5] P  sorted set  process -> until when it counts as alive here, ms of this server: its presence
-- A ticket has 32 hex digits. The first 16 are the id of its process. Its name in the queue is
-- <host>:<task>:<program>:<ticket>, so that an operator can see who waits.
-- If a script returns {'SHARED'}, several tickets share the lock, or the next ticket wants to share it. Nobody got the lock; the caller has
-- to call the script of the same name in shared/ instead.
--
-- Each function that a script creates takes time. So there are three files, and a script only contains those that it needs:
--   prelude.lua  the clock, the counter, the record
--   queue.lua    joining the queue, and staying in it
--   handoff.lua  giving the lock to the next ticket
--
-- A key can expire in the script that has just written it. Redis 6.2 and 7.0 compare a key's expiry
-- with the time at which the script started, while TIME, PX and PEXPIRE use the current time. If
-- the clock is set back by 10 s during a script, a new TTL of 5 s therefore counts as over, and the
-- next command on that key deletes it. So a script either leaves a key alone after setting its TTL,
-- or writes it again with a doubled TTL until the key survives, as `store` does.
local L, Q, W, N, P = KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
local ALL = '00000000000000000000000000000000' -- the owner in the record of a lock with several holders, see shared/prelude.lua
local DROPS = 64 -- the largest number of dead tickets that one call removes

local now, micros -- the clock in ms, and in microseconds as 16 digits
local function clock(known)
  local time = known or redis.call('TIME')
  micros = time[1] .. time[2]
  if #micros ~= 16 then micros = string.sub('000000000' .. time[1], -10) .. string.sub('00000' .. time[2], -6) end
  now = string.sub(micros, 1, 13) + 0 -- `tonumber` would parse it twice
end

-- Whether the counter's last number is behind the clock, but from the current epoch (counter.lua).
-- Its TTL was then already set in this epoch. `next_number` sets this for `keep_number`.
local recent
-- Returns the next arrival number or fencing token: the clock, or the last number plus one if that
-- is greater. Without a counter, only the clock keeps it growing: see Fencing in guarantees.md.
local function next_number()
  local last = redis.call('GET', N)
  local behind = last and #last == 16 and last < micros
  recent = behind and last > string.sub(micros, 1, EPOCH)
  if recent or not last then return micros end
  if not tonumber(last) then error('FOREIGN ' .. N .. ' holds something that is not ours') end
  return behind and micros or string.format('%016.0f', last + 1)
end

-- Stores a string for at least `length` ms, so that the rest of the script can read it. Returns when it expires.
local function store(key, value, length)
  while true do
    redis.call('SET', key, value, 'PXAT', now + length)
    if redis.call('EXISTS', key) == 1 then return now + length end
    length = length * 2
  end
end

-- Stores the counter. Its expiry is renewed once in each epoch.
local function keep_number(number)
  if recent then
    redis.call('SET', N, number, 'KEEPTTL')
  else
    -- The clock passes this number before the counter expires, unless it was set back too far.
    store(N, number, COUNTER_LIFE)
  end
end

-- Stores the record. Returns when it expires.
local function put(ticket, number, rest, length)
  return store(L, '{"owner":"' .. ticket .. '","fencingToken":' .. number .. rest, length)
end

local function is_ours(record)
  return #record > 75 and string.sub(record, 1, 10) == '{"owner":"' and string.sub(record, 43, 59) == '","fencingToken":'
end

local function owner_of(record)
  return string.sub(record, 11, 42)
end

-- Until when the process of a ticket counts as alive; nil if it is dead.
local function presence_of(name)
  local ends = (redis.call('ZSCORE', P, string.sub(name, -32, -17)) or 0) + 0
  return ends > now and ends or nil
end
