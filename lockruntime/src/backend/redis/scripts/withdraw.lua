-- Removes a ticket from the queue, and releases the lock if the ticket got it meanwhile.
-- ARGV: 1 ticket, 2 name of the ticket   Returns: {now, values of release.lua...}
clock()
drop(ARGV[2])
forget_presences()
local reply = hand_off(ARGV[1])
table.insert(reply, 1, now)
return reply
