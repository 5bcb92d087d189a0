-- The fast path of guard.lua around acquire.lua, for a free lock without waiters.
do
  local call, KEYS, ARGV = redis.call, KEYS, ARGV
  local WATERMARK, RETENTION = KEYS[5], ARGV[5]
  local owner, ttl, label, H = ARGV[1], ARGV[2], ARGV[4] or '', KEYS[2]:sub(1, -2) .. 'h'
  --@retention
  if redis.pcall('EXISTS', KEYS[1], KEYS[3], H) == 0 then
    local time = call('TIME')
    local ends = time[1] * 1000 + (time[2] - time[2] % 1000) / 1000 + ttl
    -- Formatting two halves is faster than formatting a float, and also right on a server with 32 bits.
    local function integer(number) return string.format('%d%09d', (number - number % 1e9) / 1e9, number % 1e9) end
    if tonumber(redis.pcall('ZADD', LEDGER, integer(ends), KEYS[2])) then
      -- The server must not evict the record of a held lease.
      is_record_permanent = true
      --@quick
      if quick then
        call('SET', KEYS[1], owner, 'PX', ttl, 'GET')
        call('ZADD', H, integer(ends * 1024), owner)
        return quick
      end
    end
  end
end
