-- acquire.lua for tickets that want to share the lock, and for exclusive ones if others share it.
-- ARGV and results are the same. It can also return:
--          {'DIFFERS', now, limit, ticket}   the holders share the lock in another way: with `limit` permits, or as readers if it is 0; the ticket
--                                            isn't stored
clock()
if now > tonumber(latest) then return { 'STALE', now } end
local own_limit = limit_of(rest)

read_owner()
if owner == ticket then
  if redis.call('PTTL', L) < tonumber(lease) then redis.call('PEXPIRE', L, lease) end
  return { 'HELD', now, string.sub(record, 60, 75), ticket }
end
if owner == ALL then
  local ends, token = held(ticket)
  if ends then
    if ends < now + lease then move(ticket, now + lease) end
    return { 'HELD', now, token, ticket }
  end
  if own_limit and own_limit ~= limit then
    drop(own_name)
    advance()
    return { 'DIFFERS', now, limit, ticket }
  end
end

if mode == 'queue' then queue_ends = extend_presence(string.sub(ticket, 1, 16), presence, redis.call('ZSCORE', Q, own_name)) end
local _, first, _, more = advance(own_name)
if not more and (not first or first == own_name) and fits(own_limit) then
  local number = next_number()
  if mode == 'queue' then drop(own_name) end
  keep_number(number)
  put_shared(ticket, number, rest, lease)
  -- the next tickets may be able to share the lock
  advance()
  forget_presences()
  return { 'HELD', now, number, ticket }
end

local left = redis.call('PTTL', L)
-- a permit is free as soon as the first lease ends
if owner == ALL and own_limit == limit and limit > 0 then left = redis.call('ZRANGE', H, 0, 0, 'WITHSCORES')[2] - now end
return join(redis.call('ZSCORE', Q, own_name), left)
