-- Stores the result of a call with `once`, unless somebody else has the lock by now. Comes before release.lua.
-- KEYS: the result's key follows the first five
-- ARGV: as in release.lua, then the result, and for how many ms it is kept
-- Waiting tickets with `once` don't need the lock any more, so they leave the queue. One ticket of each channel gets a message with the token 0.
-- It sends another request, and gets the result for its whole process. If the message is lost, a heartbeat shows that the tickets have left.
local kept, result = table.remove(ARGV), table.remove(ARGV)
local function store()
  local held = redis.call('GET', L)
  if held and (not is_ours(held) or owner_of(held) ~= ARGV[1]) then return end
  -- first, and without a change: a server without free memory refuses a script only if its first write needs memory
  if held then redis.call('PEXPIRE', L, math.max(redis.call('PTTL', L), 1)) end
  -- a newer owner may have stored its result already
  if not redis.call('SET', KEYS[6], result, 'NX', 'PX', kept) then return end
  local informed = {}
  local names = redis.call('ZRANGE', Q, 0, -1, 'WITHSCORES')
  for i = 1, #names, 2 do
    local entry = redis.call('HGET', W, names[i])
    if entry and string.find(entry, '"once":true', 1, true) then
      drop(names[i])
      local channel = string.match(entry, '^%d+ ([^,]*),')
      if channel ~= '' and not informed[channel] then
        informed[channel] = true
        redis.pcall('PUBLISH', channel, string.sub(names[i], -32) .. ' ' .. string.format('%.0f', names[i + 1]) .. ' 0')
      end
    end
  end
  forget_presences()
end
store()
local held = false -- release.lua checks it
