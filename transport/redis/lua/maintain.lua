-- Trims streams and removes idle consumers. Returns the losses, the groups in which CAP has read
-- within the last hour, and the number of entries that were deleted early. CAP's consumer has the name of the group.
-- KEYS: the hash of streams.lua, and the streams.
-- ARGV: for each stream the retention in milliseconds, negative to keep everything. Then 1 if the server is full.
local now, shared, early = redis.call('TIME'), {}, 0
local full = ARGV[#KEYS] == '1'

local function lower(a, b) return a and before(a, b) and a or b end

-- Returns the id just above an id.
local function following(id)
  local time, sequence = id:match('(%d+)-(%d+)')
  if sequence == '18446744073709551615' then return string.format('%.0f-0', time + 1) end
  return string.format('%s-%.0f', time, sequence + 1)
end

for i = 2, #KEYS do
  local stream, retention = KEYS[i], tonumber(ARGV[i - 1])
  local keepFrom = string.format('%.0f-0', math.max(0, now[1] * 1000 + math.floor(now[2] / 1000) - retention))
  local neededFrom -- unlike keepFrom, it spares no entry that has been acknowledged
  local info, groups = inspect(stream)
  for _, group in ipairs(groups or {}) do
    keepFrom = lower(group.oldest, lower(keepFrom, group['last-delivered-id']))
    neededFrom = lower(group.oldest, lower(neededFrom, following(group['last-delivered-id'])))

    for _, item in ipairs(redis.call('XINFO', 'CONSUMERS', stream, group.name)) do
      local consumer = fields(item)
      local gone = consumer.idle > 3600000
      if consumer.name == group.name and not gone then table.insert(shared, group.name) end
      if consumer.pending == 0 and gone then
        optional('XGROUP', 'DELCONSUMER', stream, group.name, consumer.name)
      end
    end
  end
  if neededFrom and retention >= 0 then
    local trimmed = before(info.first, keepFrom) and redis.call('XTRIM', stream, 'MINID', keepFrom) or 0
    if full and before(info.first, neededFrom) then -- at most the older half, and more if the server stays full
      local dropped = redis.call('XTRIM', stream, 'MINID', '~', neededFrom, 'LIMIT', math.ceil(info.length / 2))
      trimmed, early = trimmed + dropped, early + dropped
    end
    if trimmed > 0 then redis.call('HSET', KEYS[1], stream, info.deleted + trimmed) end
  end
end
return {losses, shared, early}
