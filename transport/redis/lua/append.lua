#!lua
-- Adds entries of two fields until one fails, and returns how many it has added.
local added = 0
for i = 1, #ARGV, 4 do
  if type(redis.pcall('XADD', KEYS[1], '*', unpack(ARGV, i, i + 3))) ~= 'string' then break end
  added = added + 1
end
return added
