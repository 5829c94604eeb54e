-- withdraw.lua for shared locks. ARGV and results are the same.
clock()
drop(ARGV[2])
local reply = release(ARGV[1])
table.insert(reply, 1, now)
return reply
