-- The fast path of a grant. Spliced in at the line `--@quick`, after retention.lua.

-- The grants of a bundle have one time, and so one fence, which raises the watermark once.
local is_watermark_raised = not WATERMARK

-- With 'NX' as the last argument, grants only a free lock. Returns the fence. In any unusual case it returns nil, and
-- the token does not hold the lock. `owner` is what the record has in place of the token.
local function quick_grant(token, owner, ttl, label, time, ...)
  -- Dragonfly's TIME returns numbers, and other servers return strings.
  local fence = time[1] .. string.sub('00000' .. time[2], -6)
  -- Write each key before checking its old value, as each read would be another command.
  local taken = redis.pcall('SET', KEYS[1], token, 'PX', ttl, ...)
  if not taken or taken.err then return nil end
  local key, last = WATERMARK, nil
  if not is_watermark_raised then
    -- The TTL is a string, as the server converts numbers slowly. Fences of 16 digits can be compared as strings.
    last = redis.pcall('SET', key, fence, 'PX', '604800000', 'GET')
    is_watermark_raised = not last or type(last) == 'string' and #last == 16 and last < fence
  end
  if is_watermark_raised then
    key = KEYS[2]
    last = redis.pcall('SET', key, fence .. ' ' .. ttl .. ' ' .. owner .. ' ' .. label, 'PX', ttl + retention, 'GET')
    if not last or type(last) == 'string' and string.byte(last, 17) == 32 and last < fence then return fence end
  end
  if type(last) == 'string' then
    -- Restore the old value, whose expiry is lost, for as long as any fence is kept.
    local life = math.max(WEEK, retention) + lead_over_clock(string.match(last, '^%d+'), time)
    call('SET', key, last, 'PX', string.format('%.0f', life))
  end
  call('DEL', KEYS[1])
end
