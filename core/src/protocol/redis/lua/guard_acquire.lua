-- The fast path of guard.lua around acquire.lua, for a free lock without waiters. One token in eight also looks for
-- expired leases, and leaves the lock to the slow path, which sweeps, if there are any.
do
  local call, WATERMARK, RETENTION = redis.call, KEYS[5], ARGV[5]
  local owner, ttl, label, H = ARGV[1], ARGV[2], ARGV[4] or '', string.sub(KEYS[2], 1, -2) .. 'h'
  --@retention
  if redis.pcall('EXISTS', KEYS[1], KEYS[3], H) == 0 then
    local time = call('TIME')
    local ends = time[1] * 1000 + math.floor(time[2] / 1000) + ttl
    local needs_sweep = string.byte(owner, 5) % 8 == 0
      and redis.pcall('ZRANGE', LEDGER, '-inf', time[1] .. '000', 'BYSCORE', 'LIMIT', '0', '1')[1]
    if not needs_sweep and type(redis.pcall('ZADD', LEDGER, string.format('%d', ends), KEYS[2])) == 'number' then
      --@quick
      if quick then
        call('SET', KEYS[1], owner, 'PX', ttl, 'GET')
        call('ZADD', H, string.format('%d', ends * 1024), owner)
        call('SET', KEYS[2], quick .. ' ' .. ttl .. ' ' .. owner .. ' ' .. label, 'GET')
        return quick
      end
    end
  end
end
