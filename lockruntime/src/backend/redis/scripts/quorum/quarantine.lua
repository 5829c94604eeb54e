-- Tells an operator for how long this node doesn't count yet.
-- KEYS: 6 the marker
-- ARGV: 1 for how many ms a node that lost its data doesn't count, 2 and 3 run_id and start of the
--       server, see quarantine_left
-- Returns: {'LEFT', now, ms}
clock()
return { 'LEFT', now, quarantine_left(ARGV[1], ARGV[2], ARGV[3]) }
