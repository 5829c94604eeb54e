-- Removes the mark of a ticket whose function has failed, or never began. Comes before withdraw.lua.
if unmark(ARGV[1]) then expire_marks() end
