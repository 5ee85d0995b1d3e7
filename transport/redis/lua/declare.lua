-- Adds patterns to a group. Release 0.2.0 does not list its groups, so one that has patterns and
-- is not listed is being upgraded. The hash keeps the last id before that moment.
-- It returns whether the group had patterns.
-- KEYS: the group's patterns, the list of groups, and the hash of streams.lua.
-- ARGV: the group, its field in the hash, and the patterns.
local existed = #redis.call('SMEMBERS', KEYS[1]) > 0
if redis.call('SADD', KEYS[2], ARGV[1]) == 1 and existed then
  local now = redis.call('TIME')
  redis.call('HSET', KEYS[3], ARGV[2], previous(string.format('%.0f-0', now[1] * 1000 + math.floor(now[2] / 1000))))
elseif not existed and redis.call('HGET', KEYS[3], ARGV[2]) then
  redis.call('HSET', KEYS[3], ARGV[2], '0') -- the group was removed, and is new again
end
for i = 3, #ARGV do redis.call('SADD', KEYS[1], ARGV[i]) end
return existed and 1 or 0
