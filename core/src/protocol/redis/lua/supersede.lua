-- supersede | KEYS L f q w [m] | ARGV token ttl old_hash label [retention] | fence · {busy}
-- Writes a done marker, in place of the last run's if that has `old_hash`. No client holds a marker, so none is notified.
local call = redis.call
local WATERMARK, RETENTION = KEYS[5], ARGV[5]

--@retention

local time = call('TIME')

--@common

local token, ttl, label = ARGV[1], ARGV[2], ARGV[4]
local holder = call('GET', L)
-- The hash keeps a late request from replacing a newer marker.
if holder and holder ~= token and string.sub(redis.sha1hex(holder), 1, 8) ~= ARGV[3] then return {'busy'} end
-- Start with a write that a full server allows: it then allows the others, too.
call('ZREM', Q, token)
local fence, refusal = (holder == token and confirm_sole_holder or grant_lock)(token, ttl, label)
return refusal or fence
