-- Renews the lease of one of several holders. Never creates a lock.
-- KEYS: only L, H and R, which exist while the lock is held: while a cluster moves a slot, it refuses calls with keys that don't exist
-- ARGV: 1 ticket, 2 its token, 3 lease ms   Returns: as renew.lua
local ticket, lease = ARGV[1], ARGV[3]
clock()
read_owner()
if owner ~= ALL then return -ARGV[2] end
local ends, token = held(ticket)
if token ~= ARGV[2] then return -ARGV[2] end
if ends < now + lease then move(ticket, now + lease) end
return tonumber(token)
