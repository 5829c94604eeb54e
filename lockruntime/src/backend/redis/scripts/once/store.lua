-- Ends an attempt with `once`: settles its mark, and stores its result. Comes before release.lua.
-- If another ticket holds the lock by now, the result is only stored if its ticket still has its mark. A later success deletes that mark,
-- and so does an operator who forgets the key.
-- KEYS: as in marks.lua
-- ARGV: as in release.lua, then 'succeeded', 'repeated <date>', 'failed', 'interrupted <label>' or '', the result or '', for how many ms it
--       is kept, and the arrival number up to which the queue has been searched
-- Returns: {'MORE', number} if the queue is longer than one call searches; the lock isn't released yet. Else as release.lua
-- Waiting tickets with `once` don't need the lock any more, so they leave the queue. One ticket of each channel gets a message with the token 0.
-- It sends another request, and gets the result for its whole process. If the message is lost, a heartbeat shows that the tickets have left.
--
-- Redis doesn't undo the writes of a script that fails, so they have this order:
-- 1. A write that changes nothing, because a server without free memory refuses a script only if
--    its first write needs memory.
-- 2. The result. If the server refuses it, the mark and the lock still protect the key.
-- 3. The marks, the queue, and the lock.
local STEP = 500 -- how many waiting tickets one call looks at
local searched, kept, result, ending = table.remove(ARGV), table.remove(ARGV), table.remove(ARGV), table.remove(ARGV)
local label = string.match(ending, '^interrupted (.*)')
local record = redis.call('GET', L)
local holds = record and is_ours(record) and owner_of(record) == ARGV[1]
local own_mark = redis.call('ZSCORE', M, ARGV[1])
-- This result may have been stored before, after its date in ms. If `forget` came later, it is gone on purpose.
-- A store takes its ticket's mark, so that mark shows that this server has had none. The lock doesn't, because of min_hold.
local date = string.match(ending, '^repeated (%d+)')
if date then
  ending = 'succeeded'
  if not own_mark and redis.call('GETRANGE', T, '0', '15') == TOMBSTONE then
    clock()
    -- TIME and PTTL may differ by 1 ms, and in doubt the result is kept.
    if now + redis.call('PTTL', T) - TOMBSTONE_LIFE > date + 1 then result = '' end
  end
end
if holds or result ~= '' then redis.call('ZREM', M, '') end
-- a queue lasts for longer than its waiters count as alive; negative if nobody waits
local waiters_left = redis.call('PTTL', Q)

-- in a long queue, the first call has removed the mark
local has_result = result ~= '' and (holds or not record or own_mark or searched ~= '0')
if has_result then
  -- A result that came while the holder's function ran is that of an earlier attempt. Any other result stays.
  local stored
  if holds and own_mark then
    stored = redis.call('SET', D, result, 'PX', kept)
  else
    stored = redis.call('SET', D, result, 'NX', 'PX', kept)
  end
  if stored and waiters_left > tonumber(kept) then
    local last = redis.call('ZRANGE', Q, '-1', '-1', 'WITHSCORES')[2]
    redis.call('SET', T, string.format('%016.0f', last) .. result, 'PX', waiters_left)
  end
end

redis.call('HGET', F, '') -- as in store_fast.lua
if ending == 'succeeded' and (holds or own_mark and not record) then
  redis.call('DEL', M)
elseif ending == 'succeeded' or ending == 'failed' then
  unmark(ARGV[1])
elseif label and holds and (own_mark or waiters_left > 0) then
  clock()
  redis.call('HSET', F, ARGV[1] .. '!', label)
  unmark(ARGV[1])
  redis.call('ZADD', M, 'GT', math.max(tonumber(own_mark or 0), waiters_left > 0 and now + waiters_left or 0), ARGV[1] .. '!')
end
expire_marks()

if has_result then
  local informed = {}
  local names = redis.call('ZRANGE', Q, '(' .. searched, '+inf', 'BYSCORE', 'LIMIT', 0, STEP, 'WITHSCORES')
  for i = 1, #names, 2 do
    local entry = redis.call('HGET', W, names[i])
    if entry and string.find(entry, '"once":true', 1, true) then
      drop(names[i])
      local channel = string.match(entry, '^%d+ ([^,]*),')
      if channel ~= '' and not informed[channel] then
        informed[channel] = true
        redis.pcall('PUBLISH', channel, string.sub(names[i], -32) .. ' ' .. string.format('%.0f', names[i + 1]) .. ' 0')
      end
    end
  end
  forget_presences()
  if #names == 2 * STEP then return { 'MORE', string.format('%.0f', names[#names]) } end
end
local held = false -- release.lua checks it
