-- The fast path of guard.lua around release.lua, for a lock without waiters and with the default retention.
if KEYS[5] and not ARGV[2] and redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('EXISTS', KEYS[3]) == 0
  and type(redis.pcall('DEL', KEYS[1], string.sub(KEYS[2], 1, -2) .. 'h')) == 'number' then
  redis.pcall('PEXPIRE', KEYS[2], '120000')
  redis.pcall('ZREM', LEDGER, KEYS[2])
  return 1
end
