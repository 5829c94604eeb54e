-- heartbeat.lua for locks that may be shared. KEYS: the seven keys of each lock. ARGV and the reply are the same, but never 'SHARED'.
clock()

local function heartbeat()
  read_owner()
  if redis.call('EXISTS', Q) == 0 then return { '0', redis.call('PTTL', L), 0 } end
  extend_presence(ARGV[1], ARGV[2], true)
  local _, _, arrival, more = advance()
  forget_presences()
  if more then arrival = redis.call('ZRANGE', Q, '0', '0', 'WITHSCORES')[2] end
  local left = redis.call('PTTL', L)
  if owner == ALL then left = redis.call('ZRANGE', H, 0, 0, 'WITHSCORES')[2] - now end
  return { string.format('%.0f', arrival or 0), left, more and 1 or 0 }
end

local replies = { now }
for i = 1, #KEYS, 7 do
  L, Q, W, N, P, H, R = unpack(KEYS, i, i + 6)
  local ok, reply = pcall(heartbeat)
  replies[#replies + 1] = ok and reply or { 'ERROR' }
end
return replies
