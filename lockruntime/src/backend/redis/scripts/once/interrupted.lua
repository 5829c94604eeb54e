-- Reads one key for the list of interrupted attempts. Changes nothing.
-- KEYS: as in marks.lua
-- Returns: {the ms until the last mark expires, the newest start or 0}, 0 if the key isn't listed, or -1 if M has a foreign type
local marks = redis.pcall('ZRANGE', M, '0', '-1', 'WITHSCORES')
if marks.err then return string.find(marks.err, 'WRONGTYPE', 1, true) and -1 or marks end
if #marks == 0 or redis.call('EXISTS', D) == 1 then return 0 end
local holder = redis.pcall('GETRANGE', L, '10', '41')
for i = 1, #marks, 2 do
  if marks[i] == holder then return 0 end
end
clock()
local left, start = marks[#marks] - now, read_labels(now)
return left > 0 and { left, start } or 0
