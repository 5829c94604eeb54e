-- Executes the acquire requests and releases that waited on one connection. Each has its own outcome. The functions `acquire` and `release`
-- are the scripts for one request. If all locks are free, they aren't needed: the group reads the clock once, and checks all keys at once.
-- KEYS: L, Q and N of each acquire request, then L and Q of each release
-- ARGV: 1 a name for the group, 2 the number of acquire requests, then the four arguments of each, then the ticket of each release
-- Returns: {name, clock in microseconds, and for some requests: its place from 0 on, its reply}
-- A request without a reply of its own has its lock with the clock as its token, or has freed its lock. The reply 'AGAIN' stands for an
-- error: the caller repeats that request alone.
-- A group has at most one request for each lock, so no request reads a key whose expiry another one has set: see prelude.lua.
-- The acquire requests come first, so that a server without free memory refuses them. After a
-- release's DEL, it would accept every further write of this script.
local try, call, K, A = redis.pcall, redis.call, KEYS, ARGV
local acquires = A[2] + 0
local time = redis.call('TIME')
local micros = time[1] .. time[2]
if #micros ~= 16 then micros = time[1] .. string.sub('00000' .. time[2], -6) end
local replies = { A[1], micros }

local function alone(place, script, keys, arguments)
  local ok, reply = pcall(script, keys, arguments)
  replies[#replies + 1] = place
  replies[#replies + 1] = ok and (type(reply) ~= 'table' or not reply.err) and reply or 'AGAIN'
end

if acquires > 0 then
  -- the table gets its full size at once, because growing takes longer than copying
  local keys, epoch, token = { unpack(K, 1, 2 * acquires) }, string.sub(micros, 1, EPOCH), '","fencingToken":' .. micros
  for i = 1, acquires do keys[2 * i - 1], keys[2 * i] = K[3 * i - 2], K[3 * i - 1] end
  local are_free = #micros == 16 and call('EXISTS', unpack(keys)) == 0
  for i = 1, acquires do
    local L, N, a = K[3 * i - 2], K[3 * i], 4 * i - 1
    if are_free and micros < A[a + 3] then
      -- This updates the counter as acquire_fast.lua does. If SET fails, `last` is an error table,
      -- whose length is 0, so `are_free` becomes false and the request runs alone.
      local last = try('SET', N, micros, 'KEEPTTL', 'GET')
      local behind = last and #last == 16 and last < micros
      local recent = behind and last > epoch
      are_free = recent or not last or behind and tonumber(last)
      if are_free then
        if not recent then call('PEXPIRE', N, COUNTER_LIFE) end
        -- GET only saves time: its nil reply is free, while Lua allocates a table for an OK.
        call('SET', L, '{"owner":"' .. A[a] .. token .. A[a + 1], 'PX', A[a + 2], 'GET')
      elseif type(last) == 'string' then
        call('SET', N, last, 'KEEPTTL')
      end
    else
      are_free = false
    end
    if not are_free then alone(i - 1, acquire, { L, K[3 * i - 1], N }, { A[a], A[a + 1], A[a + 2], A[a + 3] }) end
  end
end

local k, a = 3 * acquires, 4 * acquires + 2
local releases = #A - a
if releases > 0 then
  local queues, freed = { unpack(K, 1, releases) }, {}
  for i = 1, releases do queues[i] = K[k + 2 * i] end
  local nobody_waits = call('EXISTS', unpack(queues)) == 0
  for i = 1, releases do
    local L = K[k + 2 * i - 1]
    if nobody_waits and try('GETRANGE', L, '10', '41') == A[a + i] then
      freed[#freed + 1] = L
    else
      alone(acquires + i - 1, release, { L, queues[i] }, { A[a + i] })
    end
  end
  if freed[1] then call('DEL', unpack(freed)) end
end
return replies
