-- The first part of acquire.lua, for the usual case: the lock is free, nobody waits, and the node
-- counts. It avoids functions and numbers, like ../acquire_fast.lua. KEYS and ARGV as in acquire.lua.
local time = redis.call('TIME')
local micros = time[1] .. time[2]
if #micros ~= 16 then micros = time[1] .. string.sub('00000' .. time[2], -6) end
-- ARGV[4] begins with the last moment at which this may be executed.
if #micros == 16 and micros < ARGV[4] and redis.call('EXISTS', KEYS[1], KEYS[2]) == 0 then
  local marker = redis.call('GET', KEYS[6])
  local counts = marker == '0 ' .. ARGV[8]
  if marker and not counts then
    -- The node has once lost its data, see quarantine_left in prelude.lua.
    local since, run = string.match(marker, '^(%d+) (%S*)$')
    counts = run == ARGV[8] and since + ARGV[7] <= micros / 1000
  end
  if counts then
    local token = ARGV[5]
    local last = redis.call('SET', KEYS[4], token, 'PX', COUNTER_LIFE, 'GET')
    if not last or last < token then
      -- A key's first request in each epoch keeps the marker from expiring.
      local is_recent = last and last > string.sub(token, 1, EPOCH)
      if not is_recent and redis.call('PTTL', KEYS[6]) < MARK / 2 then
        redis.call('PEXPIRE', KEYS[6], MARK)
      end
      local record = '{"owner":"' .. ARGV[1] .. '","fencingToken":' .. token .. ARGV[2]
      redis.call('SET', KEYS[1], record, 'PX', ARGV[3])
      return { 'HELD', string.sub(micros, 1, 13), token }
    end
    redis.call('SET', KEYS[4], last, 'PX', COUNTER_LIFE)
  end
end
