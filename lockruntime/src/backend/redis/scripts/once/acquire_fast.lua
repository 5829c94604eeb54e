-- Grants a new key, which has no result, holder, queue, counter, mark or label. This has the same effect
-- as ../acquire_fast.lua and mark.lua, with fewer commands. Otherwise it leaves neither a lock nor a mark.
local N, M, F = KEYS[4] or KEYS[2] .. ':n', KEYS[7] or KEYS[2] .. ':m', KEYS[9] or KEYS[2] .. ':f' -- see keys.lua
if lasts ~= '' and redis.call('EXISTS', KEYS[1], KEYS[2], N, M, F) == 0 then
  if not micros then
    local time = redis.call('TIME')
    micros = time[1] .. string.sub('00000' .. time[2], -6)
    now = string.sub(micros, 1, 13) + 0
  end
  -- ARGV[4] starts with the request's deadline.
  if #micros == 16 and micros < ARGV[4] then
    if lasts ~= mark_life then mark_life, mark_ends = lasts, string.format('%.0f', now + lasts) end
    -- GET makes the reply nil, which saves the table that Lua would allocate for an OK.
    redis.call('SET', N, micros, 'PX', COUNTER_LIFE, 'GET')
    -- Redis doesn't undo the writes of a script that fails. So the mark and the lock come last,
    -- when the server has shown that it allows every command that follows them.
    redis.call('HSET', F, ARGV[1], label)
    if redis.pcall('PEXPIREAT', F, mark_ends) == 1 and redis.pcall('ZADD', M, mark_ends, ARGV[1]) == 1 then
      redis.call('PEXPIREAT', M, mark_ends)
      redis.call('SET', KEYS[1], '{"owner":"' .. ARGV[1] .. '","fencingToken":' .. micros .. ARGV[2], 'PX', ARGV[3], 'GET')
      return { 'HELD', now, micros, ARGV[1] }
    end
    redis.call('DEL', F)
  end
end
