local MARK = 2592000000 -- ms for which the marker is kept after its last use
