-- Reads the arguments of acquire.lua.
local ticket, rest, lease = ARGV[1], ARGV[2], ARGV[3]
local latest, presence, mode, max_waiters, channel, caller = string.match(ARGV[4], '^(%d+) (%d+) (%a+) (%d*) (%S*) (.*)$')
local own_name = caller .. ticket
