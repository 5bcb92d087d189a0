-- release_key | KEYS L | ARGV token | 0 not held · 1 freed. For a lock that is just moving: a waiter finds out when it polls
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
redis.call('DEL', KEYS[1])
return 1
