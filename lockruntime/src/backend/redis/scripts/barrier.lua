-- Makes a write that follows all earlier ones in the server's log, so that WAIT covers those too.
-- A full server refuses SET, but not in a script that has already written. It always takes DEL, which alone would change nothing.
-- KEYS: 1 a key that no lock uses   Returns: 1
redis.call('DEL', KEYS[1])
redis.call('SET', KEYS[1], '1', 'PX', '1')
return 1
