-- The keys of a lock with `once`, after the first five. Comes first in the scripts of this folder.
--   KEYS[6] D     string      the result
--   KEYS[7] M     sorted set  the marks: ticket -> when its mark ends, ms of this server. '!' follows a ticket whose attempt is known to be over
--   KEYS[8] T     string      a result that ends too soon for the calls that waited for it: their last arrival number in 16 digits, then the result
local D, M, T = KEYS[6], KEYS[7], KEYS[8]

-- Lets the marks expire with the last one.
local function expire_marks()
  local last = redis.call('ZRANGE', M, '-1', '-1', 'WITHSCORES')[2]
  if last then redis.call('PEXPIREAT', M, string.format('%.0f', last)) end
end
