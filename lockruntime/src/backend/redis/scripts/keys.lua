-- Each key that a request names costs the server time. So if the server allows it, a request only names those that a free lock needs: L, Q
-- and N to acquire it, L and Q to release it. The code below needs all five keys of the prelude.
local KEYS = KEYS[5] and KEYS or { KEYS[1], KEYS[2], KEYS[2] .. ':w', KEYS[2] .. ':n', KEYS[2] .. ':p' }
