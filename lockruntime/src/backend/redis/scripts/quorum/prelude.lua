-- Functions for a node of a quorum. A single node can't hand a lock off, because a ticket needs a majority. So `grant` only sends the first
-- ticket a message to try, with the node's last token. The ticket stays in the queue until it has the lock here. Follows handoff.lua
-- and marker.lua.

local function mark(since, run)
  redis.call('SET', KEYS[6], string.format('%.0f', since) .. ' ' .. run, 'PX', MARK)
end

-- For how many ms this node doesn't count yet, because it may have lost a lock. KEYS[6] is the marker: '<since when the node has its data,
-- ms; 0 if it has never lost any> <run_id of the server, if it is known>'. Another run_id means that the server has restarted, perhaps with
-- an old snapshot or a cut append-only file.
-- `quarantine`: for how long a node that lost its data doesn't count. `run`: the server's run_id. `started`: when it started.
local function quarantine_left(quarantine, run, started)
  local marker = redis.call('GET', KEYS[6])
  local stored, before = string.match(marker or '', '^(%d+) (%S*)$')
  if marker and not stored then error('FOREIGN ' .. KEYS[6] .. ' holds something that is not ours') end
  -- not later than now: somebody may have set the clock back
  local since = math.min(tonumber(stored or now), now)
  if marker and run ~= before then
    -- a second earlier, so that it isn't taken for a node of a new quorum
    since = math.max(since, started - 1000)
  end
  if since ~= tonumber(stored) or run ~= before then
    mark(since, run)
  elseif redis.call('PTTL', KEYS[6]) < MARK / 2 then
    redis.call('PEXPIRE', KEYS[6], MARK)
  end
  return since > 0 and math.max(since + quarantine - now, 0) or 0
end

function grant(name, arrival, entry)
  local channel = string.match(entry, '^%d+ ([^,]*),')
  if channel ~= '' then
    redis.pcall('PUBLISH', channel, string.sub(name, -32) .. ' ' .. string.format('%.0f', arrival) .. ' ' .. (redis.call('GET', N) or '0'))
  end
  return { 'NOTIFIED' }
end
