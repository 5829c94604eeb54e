-- The first part of acquire.lua, for the usual case: the lock is free and nobody waits. It comes first, and avoids functions and numbers,
-- because each one that a script creates takes time. So the clock is a string here, and is compared as a string: 16 digits of microseconds,
-- of which the first 13 are milliseconds. ARGV as in acquire.lua. Returns the record, whose token is also the server's clock.
local time = redis.call('TIME')
local micros = time[1] .. time[2] -- Redis gives two strings, Dragonfly two numbers
if #micros ~= 16 then micros = time[1] .. string.sub('00000' .. time[2], -6) end
-- the last argument begins with the last moment at which this may be executed
if #micros == 16 and micros < ARGV[4] and redis.call('EXISTS', KEYS[1], KEYS[2]) == 0 then
  local counter = KEYS[4] or KEYS[3] -- see keys.lua
  local last = redis.call('SET', counter, micros, 'KEEPTTL', 'GET')
  -- as next_number and keep_number in prelude.lua
  local recent = last and #last == 16 and last < micros and last > string.sub(micros, 1, EPOCH)
  if recent or not last or #last == 16 and last < micros and tonumber(last) then
    if not recent then redis.call('PEXPIRE', counter, COUNTER_LIFE) end
    local record = '{"owner":"' .. ARGV[1] .. '","fencingToken":' .. micros .. ARGV[2]
    redis.call('SET', KEYS[1], record, 'PX', ARGV[3])
    return record
  end
  redis.call('SET', counter, last, 'KEEPTTL')
end
