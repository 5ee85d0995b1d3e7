-- Runs a command that receivers can do without. Returns nil if the user may not run it.
local function optional(...)
  local known, allowed = pcall(redis.acl_check_cmd, ...)
  if known and not allowed then return nil end
  local reply = redis.pcall(...)
  if type(reply) ~= 'table' or not reply.err then return reply end
end

-- Returns the id of the last entry up to an id, if there is one and the user may look for it.
local function lastUpTo(stream, id)
  if id == '0-0' then return nil end -- Redis would scan the whole stream
  local entry = (optional('XREVRANGE', stream, id, '-', 'COUNT', 1) or {})[1]
  return entry and entry[1]
end

-- Fails if an entry that an ordered group has read is gone while older ones remain. After a
-- failover, new entries can have lower ids than that one, and the group would skip them.
local function requireEntry(stream, id)
  if (lastUpTo(stream, id) or id) ~= id then
    error({err = 'ERR entry ' .. id .. ' of stream ' .. stream .. ' has disappeared after it was read'})
  end
end
