-- The beginning of acquire.lua for a call with `once`: returns the stored result, if there is one.
-- acquire_fast.lua and marks.lua follow, then the rest of acquire.lua as the function `acquire`, then mark.lua.
-- KEYS: the four keys of marks.lua follow the first five
-- ARGV: as in acquire.lua, then '<the call's first arrival number, or nothing> <for how many ms the mark lasts, or nothing> <its label>',
--       and (optional) 'large' if the caller has room for a large result
-- Returns: {'DONE', now, result, ticket}, {'LARGE', bytes} if the result needs that room, or what mark.lua returns
local SMALL = 8192 -- bytes, see `LARGE_AT_ONCE` in once.rs
local result = redis.call('GET', KEYS[6])
local lasts, label
if not result then
  local _, last, waited_as
  _, last, waited_as, lasts = string.find(ARGV[5], '^(%d*) (%d*) ')
  label = string.sub(ARGV[5], last + 1)
  local late = waited_as ~= '' and redis.call('GET', KEYS[8])
  if late and tonumber(waited_as) <= (tonumber(string.sub(late, 1, 16)) or 0) then result = string.sub(late, 17) end
end
if result then
  if #result > SMALL and not ARGV[6] then return { 'LARGE', #result } end
  local time = redis.call('TIME')
  -- Redis drops the fraction.
  return { 'DONE', time[1] * 1000 + time[2] / 1000, result, ARGV[1] }
end
