-- extend_key | KEYS L | ARGV token ttl | 1 · 0 not held. For a lock that is just moving: with its key alone
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
-- Always write, as WAIT counts only its own connection's writes.
redis.call('PEXPIRE', KEYS[1], math.max(redis.call('PTTL', KEYS[1]), tonumber(ARGV[2])))
return 1
