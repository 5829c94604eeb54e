-- heartbeat.lua for one shared lock. ARGV are the same. Returns: {now, {first, left, more}}
clock()
read_owner()
if redis.call('EXISTS', Q) == 0 then return { now, { '0', redis.call('PTTL', L), 0 } } end
extend_presence(ARGV[1], ARGV[2], true)
local _, _, arrival, more = advance()
forget_presences()
if more then arrival = redis.call('ZRANGE', Q, '0', '0', 'WITHSCORES')[2] end
local left = redis.call('PTTL', L)
if owner == ALL then left = redis.call('ZRANGE', H, 0, 0, 'WITHSCORES')[2] - now end
return { now, { string.format('%.0f', arrival or 0), left, more and 1 or 0 } }
