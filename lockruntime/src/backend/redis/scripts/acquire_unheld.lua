-- The last part of acquire.lua: nobody has the lock, but tickets wait, or the counter was ahead of the clock.
local first, arrival, entry, ends, more = head()
if not more then
  if not first or first == own_name then
    local number = next_number()
    if mode == 'queue' then
      drop(own_name)
      forget_presences()
    end
    keep_number(number)
    put(ticket, number, rest, lease)
    return { 'HELD', now, number, ticket }
  end
  if grant(first, arrival, entry, ends)[1] == 'SHARED' then return { 'SHARED', now } end
end
-- head() may have removed this ticket
return join(redis.call('ZSCORE', Q, own_name), redis.call('PTTL', L))
