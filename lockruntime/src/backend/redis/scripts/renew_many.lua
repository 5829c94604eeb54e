-- Renews many leases, each like renew.lua. An error ends the whole call; the caller then renews them one by one.
-- KEYS: L of each lock   ARGV: 1 lease ms, then ticket and token of each lock, in the form of the record
-- Returns: for each lock 1 renewed, 0 lost
local lease, replies = tonumber(ARGV[1]), {}
for i, L in ipairs(KEYS) do
  if redis.call('GETRANGE', L, '10', '74') ~= ARGV[i + 1] then
    replies[i] = 0
  else
    if redis.call('PTTL', L) < lease then redis.call('PEXPIRE', L, ARGV[1]) end
    replies[i] = 1
  end
end
return replies
