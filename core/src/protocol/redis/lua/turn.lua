-- turn | KEYS L f q | ARGV token ttl | 0 not held · {fence waiting(0,1)}
-- For a client that hands the lock on among its own callers: returns a new fence, and whether another client waits.
local call = redis.call
local token, ttl = ARGV[1], tonumber(ARGV[2])
if call('GET', KEYS[1]) ~= token then return 0 end
-- Start with a write that a full server allows: it then allows the others, too.
call('ZREM', KEYS[3], '')
if call('PTTL', KEYS[1]) < ttl then call('PEXPIRE', KEYS[1], ttl) end
local time, record = call('TIME'), redis.pcall('GET', KEYS[2])
local last, recorded, owner, label = string.match(type(record) == 'string' and record or '', '^(%d+) (%d+) (%S+) ?(.*)')
if owner ~= token then recorded, label = 0, '' end
local now = time[1] * 1000000 + time[2]
local fence = math.max((tonumber(last) or 0) + 1, now)
if fence > 9007199254740991 then return redis.error_reply('FENCELIMIT fences have reached 2^53; nothing was granted') end
local text = string.format('%.0f', fence)
-- Keep the fence until the clock has caught up, and for a week more (record_grant in common.lua).
local life = string.format('%.0f', 604800000 + math.max(0, math.ceil((fence - now) / 1000)))
call('SET', KEYS[2], text .. ' ' .. math.max(tonumber(recorded), ttl) .. ' ' .. token .. ' ' .. label, 'PX', life)
return {text, call('EXISTS', KEYS[3])}
