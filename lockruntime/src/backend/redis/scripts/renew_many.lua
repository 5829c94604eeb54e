-- Renews many leases, each like renew.lua. An error ends the whole call; the caller then renews them one by one.
-- KEYS: L of each lock   ARGV: 1 lease ms, then ticket and token of each lock, in the form of the record
-- Returns: for each lock what renew.lua returns
local lease, replies = tonumber(ARGV[1]), {}
for i, L in ipairs(KEYS) do
  local token = tonumber(string.sub(ARGV[i + 1], -16))
  if redis.call('GETRANGE', L, '10', '74') ~= ARGV[i + 1] then
    replies[i] = -token
  else
    if redis.call('PTTL', L) < lease then redis.call('PEXPIRE', L, ARGV[1]) end
    replies[i] = token
  end
end
return replies
