-- The second part of acquire.lua, for the usual wait: another ticket has the lock, this one is new, and the queue has no limit. Like
-- acquire_fast.lua, it creates no function. In every other case the script goes on, and what this part has written does no harm.
do
  local call, ticket, L, Q, W, N, P = redis.call, ARGV[1], KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5]
  local presence, channel, caller = string.match(ARGV[4], '^%d+ (%d+) queue  ([^ ]*) (.*)')
  local record = presence and #micros == 16 and micros < ARGV[4] and call('GETRANGE', L, '0', '75')
  if record and #record == 76 and string.sub(record, 43, 59) == '","fencingToken":' and string.sub(record, 1, 10) == '{"owner":"'
    and string.sub(record, 11, 42) ~= ticket then
    local rank, last = call('ZCARD', Q), call('GET', N)
    -- If W or P exists without a queue, another program may have stored a different type there. A
    -- write below would then fail halfway, and leave a key without a TTL.
    -- With pcall, because a server without free memory refuses the SET, and still has to serve a ticket that waits already.
    if last and #last == 16 and last < micros and last > string.sub(micros, 1, EPOCH) and (rank > 0 or call('EXISTS', W, P) == 0)
      and redis.pcall('SET', N, micros, 'KEEPTTL').ok then
      local now, name = string.sub(micros, 1, 13) + 0, caller .. ticket
      local is_first_of_process = call('ZADD', P, 'GT', now + presence, string.sub(ticket, 1, 16)) == 1
      call('HSET', W, name, ARGV[3] .. ' ' .. channel .. ARGV[2])
      local is_new = call('ZADD', Q, 'NX', micros, name) == 1
      -- as extend_presence in queue.lua, but with 100 ms more, in which the next tickets can skip this
      if is_first_of_process or call('PTTL', W) < 2 * presence then
        local ends = string.format('%.0f', now + math.max(call('PTTL', Q), 2 * presence + 100))
        call('PEXPIREAT', P, ends)
        call('PEXPIREAT', W, ends)
        call('PEXPIREAT', Q, ends)
      end
      if is_new then
        local left = call('PTTL', L)
        return { 'WAIT', now, micros, rank, left < 0 and 0 or left, ticket }
      end
    end
  end
end
