-- The fast path of guard.lua around release.lua, for a lock without waiters and with the default retention.
do
  local call, try, KEYS, ARGV = redis.call, redis.pcall, KEYS, ARGV
  local stem = KEYS[2]:sub(1, -2)
  if KEYS[5] and not ARGV[2] and call('GET', KEYS[1]) == ARGV[1] and call('EXISTS', KEYS[3]) == 0
    and tonumber(try('DEL', KEYS[1], stem .. 'h', stem .. 'i')) then
    try('PEXPIRE', KEYS[2], '120000')
    try('ZREM', LEDGER, KEYS[2])
    return 1
  end
end
