-- Renews many leases, each like renew.lua. An error ends the whole call; the caller then renews them one by one.
-- KEYS: L of each lock   ARGV: 1 lease ms, then ticket and token of each lock, in the form of the record
-- Returns: for each lock what renew.lua returns
local lease, replies = tonumber(ARGV[1]), {}
for i, L in ipairs(KEYS) do
  local token = tonumber(string.sub(ARGV[i + 1], -16))
  replies[i] = redis.call('GETRANGE', L, '10', '74') == ARGV[i + 1] and token or -token
end
-- The writes come last, because a former holder of a lock may be in the same call. Its read must not follow the new expiry: see prelude.lua.
-- For the same reason, a lock that is named twice is renewed once.
local renewed = {}
for i, L in ipairs(KEYS) do
  if replies[i] > 0 and not renewed[L] then
    renewed[L] = true
    if redis.call('PTTL', L) < lease then redis.call('PEXPIRE', L, ARGV[1]) end
  end
end
return replies
