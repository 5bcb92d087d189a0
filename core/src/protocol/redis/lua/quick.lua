-- The fast path to the next fence: raises the watermark, and records the grant. The script then sets the lock's key.
-- Spliced in at the line `--@quick`, after retention.lua. It is no function, as the server would define that at each call.
-- Expects `ttl`, `label`, `time`, `is_record_permanent`, and `owner`: what the record has as the token. Defines `quick`:
-- the fence, or nil in any unusual case, which is left to next_fence().
local quick
do
  -- Dragonfly's TIME returns numbers, and other servers return strings.
  local fence = time[1] .. time[2]
  if #fence < 16 then fence = time[1] .. string.sub('00000' .. time[2], -6) end
  -- Write each key before checking its old value, as each read would be another command. The TTL is a string, as the
  -- server converts numbers slowly.
  local key, try = WATERMARK, redis.pcall
  local last = key and try('SET', key, fence, 'PX', '604800000', 'GET')
  -- Fences of 16 digits can be compared as strings. An error is a table of length 0.
  if not last or #last == 16 and last < fence then
    key = KEYS[2]
    local record = fence .. ' ' .. ttl .. ' ' .. owner .. ' ' .. label
    if is_record_permanent then
      last = try('SET', key, record, 'GET')
    else
      last = try('SET', key, record, 'PX', ttl + retention, 'GET')
    end
    if not last or #last > 16 and last:byte(17) == 32 and last < fence then quick = fence end
  end
  if not quick and type(last) == 'string' then
    -- Restore the old value, whose expiry is lost, for as long as any fence is kept.
    local life = math.max(WEEK, retention) + lead_over_clock(string.match(last, '^%d+'), time)
    call('SET', key, last, 'PX', string.format('%.0f', life))
  end
end
