-- refresh_fence | KEYS L f q [m] | ARGV token ttl [retention] | 0 not held · {fence waiting(0,1)}
-- For a client that hands the lock on among its own callers: returns a new fence, and whether another client waits.
local call = redis.call
local token, ttl = ARGV[1], tonumber(ARGV[2])
if call('GET', KEYS[1]) ~= token then return 0 end
local WATERMARK, RETENTION = KEYS[4], ARGV[3]
local time = call('TIME')

--@retention

--@common

-- Start with a write that a full server allows: it then allows the others, too.
call('ZREM', Q, '')
if call('PTTL', L) < ttl then call('PEXPIRE', L, ttl) end
local last = last_grant()
if not last or last.token ~= token then last = {ttl = 0, label = ''} end
local fence, refusal = next_fence()
if refusal then return refusal end
record_grant(fence, math.max(last.ttl, ttl), token, last.label)
return {fence, call('EXISTS', Q)}
