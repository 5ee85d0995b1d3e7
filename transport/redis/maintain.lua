-- Trims a stream, removes idle consumers, and returns the groups that have lost entries.
-- KEYS: the stream; a hash with the number of deleted entries per stream at the last run.
-- ARGV: the retention in milliseconds, negative to keep everything.
local stream, retention = KEYS[1], tonumber(ARGV[1])
if redis.call('EXISTS', stream) == 0 then return {} end

local function before(a, b)
  local aTime, aSequence = a:match('(%d+)-(%d+)')
  local bTime, bSequence = b:match('(%d+)-(%d+)')
  if aTime ~= bTime then return tonumber(aTime) < tonumber(bTime) end
  return tonumber(aSequence) < tonumber(bSequence)
end

local info = fields(redis.call('XINFO', 'STREAM', stream))
local deleted = info['entries-added'] - info.length
local known = tonumber(redis.call('HGET', KEYS[2], stream))
local now = redis.call('TIME')
local keepFrom = string.format('%.0f-0', math.max(0, now[1] * 1000 + math.floor(now[2] / 1000) - retention))
local groups, affected = redis.call('XINFO', 'GROUPS', stream), {}

for _, reply in ipairs(groups) do
  local group = fields(reply)
  local pending = redis.call('XPENDING', stream, group.name)[2]
  local position = group['last-delivered-id']
  if pending and before(pending, position) then position = pending end
  if before(position, keepFrom) then keepFrom = position end

  if known and deleted > known then
    local first = info['first-entry'] and info['first-entry'][1] or info['last-generated-id']
    if before(position, first) or before(position, info['max-deleted-entry-id'])
        or pending and #redis.call('XRANGE', stream, pending, pending) == 0 then
      table.insert(affected, group.name)
    end
  end

  for _, item in ipairs(redis.call('XINFO', 'CONSUMERS', stream, group.name)) do
    local consumer = fields(item)
    if consumer.pending == 0 and consumer.idle > 3600000 then
      redis.call('XGROUP', 'DELCONSUMER', stream, group.name, consumer.name)
    end
  end
end

if retention >= 0 and #groups > 0 then
  deleted = deleted + redis.call('XTRIM', stream, 'MINID', keepFrom)
end
if deleted ~= known then redis.call('HSET', KEYS[2], stream, deleted) end
return affected
