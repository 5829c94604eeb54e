-- The second part of release.lua, for the usual handoff: the first ticket is alive, and wants the lock alone. It does what `grant` in
-- handoff.lua does, without creating a function. In every other case it changes nothing, and the script goes on.
if held then
  local call, sub, Q, W, N, P = redis.call, string.sub, KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local time = redis.call('TIME')
  local micros = time[1] .. time[2]
  if #micros ~= 16 then micros = time[1] .. sub('00000' .. time[2], -6) end
  local first = call('ZRANGE', Q, '0', '0', 'WITHSCORES')
  local name, arrival = first[1], first[2]
  local process, now = sub(name, -32, -17), sub(micros, 1, 13) + 0
  local ends, entry, last = (call('ZSCORE', P, process) or 0) + 0, call('HGET', W, name), call('GET', N)
  local comma = entry and string.find(entry, ',', 1, true)
  -- 107: the record's next field is "key", so the lock is exclusive
  if ends > now and comma and string.byte(entry, comma + 2) == 107
    and #micros == 16 and last and #last == 16 and last < micros and last > sub(micros, 1, EPOCH) then
    if #arrival ~= 16 then arrival = string.format('%016.0f', arrival) end
    local ticket, space = sub(name, -32), string.find(entry, ' ', 1, true)
    local full, is_here = now + sub(entry, 1, space - 1), process == sub(ARGV[1], 1, 16)
    call('ZREM', Q, name)
    call('HDEL', W, name)
    if waiting == 1 then call('DEL', P) end
    call('SET', N, micros, 'KEEPTTL')
    call('SET', KEYS[1], '{"owner":"' .. ticket .. '","fencingToken":' .. micros .. sub(entry, comma), 'PXAT', (is_here or full < ends) and full or ends)
    if is_here then return { 'HANDOFF_HERE', ticket, arrival, micros } end
    if comma > space + 1 then redis.pcall('PUBLISH', sub(entry, space + 1, comma - 1), ticket .. ' ' .. arrival .. ' ' .. micros) end
    return { 'HANDOFF' }
  end
end
