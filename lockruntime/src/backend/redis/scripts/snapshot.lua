-- Reads one lock with its holders and waiting tickets. Changes nothing.
-- KEYS: as in shared/prelude.lua
-- ARGV: 1 the largest number of holders, and of tickets, to return
-- Returns: {server's clock in microseconds, record or '', expiry in ms,
--          {for each holder of a shared lock: ticket, end of its lease, token and rest of its record},
--          for each waiting ticket: name, arrival number, until when its process counts as alive, its entry in W or ''}
local H, R = KEYS[6], KEYS[7]
clock()
local reply = { micros, redis.call('GET', L) or '', redis.call('PTTL', L), {} }
if is_ours(reply[2]) and owner_of(reply[2]) == ALL then
  local holders = redis.call('ZRANGE', H, 0, ARGV[1] - 1, 'WITHSCORES')
  for i = 1, #holders, 2 do
    local stored = redis.call('HGET', R, holders[i])
    for _, part in ipairs({ holders[i], tonumber(holders[i + 1]), stored or '' }) do table.insert(reply[4], part) end
  end
end
local names = redis.call('ZRANGE', Q, 0, ARGV[1] - 1, 'WITHSCORES')
for i = 1, #names, 2 do
  reply[#reply + 1] = names[i]
  reply[#reply + 1] = string.format('%.0f', names[i + 1])
  reply[#reply + 1] = presence_of(names[i]) or 0
  reply[#reply + 1] = redis.call('HGET', W, names[i]) or ''
end
return reply
