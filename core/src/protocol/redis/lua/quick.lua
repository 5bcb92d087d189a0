-- The fast path of a grant; with 'NX' as the last argument, only for a free lock. Returns the fence. In any unusual
-- case it returns nil, and the token does not hold the lock.
-- Spliced in at the line `--@quick`; expects `local call = redis.call`.
local function quick_grant(token, ttl, label, time, ...)
  -- Dragonfly's TIME returns numbers, and other servers return strings.
  local fence = time[1] .. string.sub('00000' .. time[2], -6)
  -- Write the lock and the record before checking the old values, as each read would be another command.
  local taken = redis.pcall('SET', KEYS[1], token, 'PX', ttl, ...)
  if not taken or taken.err then return nil end
  local record = fence .. ' ' .. ttl .. ' ' .. token .. ' ' .. label
  -- The TTL is a string, as the server converts numbers slowly.
  local last = redis.pcall('SET', KEYS[2], record, 'PX', '604800000', 'GET')
  -- Fences of 16 digits can be compared as strings.
  if not last or type(last) == 'string' and string.byte(last, 17) == 32 and last < fence then return fence end
  if type(last) == 'string' then
    -- Restore the old record, until the clock has caught up and for a week more, as in record_grant().
    local ahead = (tonumber(string.match(last, '^%d+')) or 0) / 1000 - time[1] * 1000
    local life = 604800000 + math.min(math.max(0, ahead), 9007199254740)
    call('SET', KEYS[2], last, 'PX', string.format('%.0f', life))
  end
  call('DEL', KEYS[1])
end
