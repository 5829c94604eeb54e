-- release.lua for shared locks, and for exclusive ones if the next ticket wants to share the lock. ARGV and results are the same, except for
-- 'HANDOFF_HERE': all next holders get messages, including those of this process.
clock()
return release(ARGV[1], ARGV[2])
