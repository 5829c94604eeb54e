-- A function for acquire.lua. Follows request.lua and queue.lua.

local queue_ends -- what `extend_presence` returned

-- Refuses a ticket that doesn't get the lock, or adds it to the queue. `waits`: its number if it is in the queue. Returns the reply.
local function join(waits, left)
  -- `left`: the rest of the holder's lease in ms, negative if unknown
  if mode == 'reject' then return { 'BUSY', now, left < 0 and -1 or left, -1, ticket } end
  local number
  if waits then
    number = string.format('%016.0f', waits)
  else
    if max_waiters ~= '' and full(tonumber(max_waiters)) then return { 'BUSY', now, left < 0 and -1 or left, redis.call('ZCARD', Q), ticket } end
    number = next_number()
    keep_number(number)
  end
  enqueue(own_name, number, lease .. ' ' .. channel .. rest, queue_ends)
  -- a new ticket is the last one, and ZRANK would read a short queue from its beginning
  local rank = waits and redis.call('ZRANK', Q, own_name) or redis.call('ZCARD', Q) - 1
  -- negative rank: the server's clock jumped forward just now, and the queue has expired; a heartbeat shows that, and the ticket joins again
  return { 'WAIT', now, number, rank < 0 and 0 or rank, left < 0 and 0 or left, ticket }
end
