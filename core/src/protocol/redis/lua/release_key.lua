-- release_key | KEYS L | ARGV token [f record_life] | 0 not held · 1 freed. For a lock that is just moving: a waiter finds out when it polls
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('DEL', KEYS[1])
-- The guard would rebuild L from a record without an expiry. The record is not declared, as it may be on the other server.
if ARGV[2] and redis.pcall('PTTL', ARGV[2]) == -1 then redis.pcall('PEXPIRE', ARGV[2], ARGV[3]) end
return 1
