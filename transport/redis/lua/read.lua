-- Reads streams one after another until a count or a size is reached. COUNT alone cannot limit
-- the size of a reply, so entries are taken singly.
-- KEYS: the hash of streams.lua, and the streams.
-- ARGV: the mode, group, consumer, count, bytes, and the lease in milliseconds. In the mode
-- "ordered", each stream's cursor follows: an id, empty at first, and its ordinal or -1.
-- Returns the losses, the number of streams that were read to their end, and for each stream
-- that was visited its entries and, if ordered, the cursor after them.
local mode, name, consumer, count, bytes, lease = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4]), tonumber(ARGV[5]), ARGV[6]

-- Collects entries from an iterator, and reports whether it has ended.
local function take(nextEntry)
  local entries = {}
  while count > 0 and bytes > 0 do
    local entry = nextEntry()
    if not entry then return entries, true end
    table.insert(entries, entry)
    count = count - 1
    for _, text in ipairs(entry[2]) do bytes = bytes - #text - 8 end
  end
  return entries, false
end

-- Returns the group. If entries may be missing ahead of it, it also inspects the stream, because
-- reading past a gap would hide it.
local function prepare(stream, inspected)
  for _, item in ipairs(redis.call('XINFO', 'GROUPS', stream)) do
    local group = fields(item)
    if group.name == name then
      if not inspected and (not group.lag or group.lag > 0
          and #(optional('XREVRANGE', stream, group['last-delivered-id'], '-', 'COUNT', 1) or {}) == 0) then
        return prepare(stream, (inspect(stream)))
      end
      return group, inspected
    end
  end
  error({err = 'NOGROUP stream ' .. stream .. ' has no group ' .. name})
end

local read = {}

function read.new(stream)
  prepare(stream)
  return take(function()
    local reply = redis.call('XREADGROUP', 'GROUP', name, consumer, 'COUNT', 1, 'STREAMS', stream, '>')
    return reply and reply[1][2][1]
  end)
end

function read.abandoned(stream)
  local pending, i, from, to = redis.call('XPENDING', stream, name, 'IDLE', lease, '-', '+', count), 0
  local more = #pending == count
  local entries, ended = take(function()
    while i < #pending do
      i = i + 1
      local id = pending[i][1]
      local entry = redis.call('XCLAIM', stream, name, consumer, 0, id)[1]
      if entry then return entry end
      from, to = from or id, id
    end
  end)
  if from then lost(stream, name, from, to) end
  return entries, ended and not more
end

function read.ordered(stream, id, ordinal)
  local group, info = prepare(stream)
  if id == '' then
    id, ordinal = group['last-delivered-id'], group['entries-read'] or -1
    -- Entries are pending only if the group was not ordered before.
    local oldest = redis.call('XPENDING', stream, name)[2]
    if oldest then
      local previous = redis.call('XREVRANGE', stream, '(' .. oldest, '-', 'COUNT', 1)[1]
      id, ordinal = previous and previous[1] or '0-0', -1
    end
  elseif id ~= group['last-delivered-id'] then
    requireEntry(stream, id)
  end
  if info and before(id, info.first) then ordinal = info.deleted end
  local entries, ended = take(function()
    local reply = redis.call('XREAD', 'COUNT', 1, 'STREAMS', stream, id)
    local entry = reply and reply[1][2][1]
    if entry then id = entry[1] end
    return entry
  end)
  if info and id == info['last-generated-id'] then
    ordinal = info['entries-added']
  elseif ordinal >= 0 then
    ordinal = ordinal + #entries
  end
  return entries, ended, id, ordinal
end

local finished, results = 0, {}
for i = 1, #KEYS - 1 do
  local entries, ended, id, ordinal = read[mode](KEYS[i + 1], ARGV[5 + 2 * i], tonumber(ARGV[6 + 2 * i]))
  results[i] = {entries, id or '', ordinal or -1}
  if not ended then break end
  finished = i
end
return {losses, finished, results}
