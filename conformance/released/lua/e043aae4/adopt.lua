-- adopt | KEYS L f q w [m] | ARGV token ttl old_token old_fence label [retention] | fence · {busy}
-- Takes a detached lease over with a new token and a new fence. The lock is never free in between.
local call = redis.call
local WATERMARK, RETENTION = KEYS[5], ARGV[6]

--@retention

local time = call('TIME')

--@common

local token, ttl, label = ARGV[1], ARGV[2], ARGV[5]
local holder, last = call('GET', L), last_grant()
local fence, refusal
if holder == token then
  fence, refusal = confirm_sole_holder(token, ttl, label)
elseif holder == ARGV[3] and last and last.token == holder and last.fence == ARGV[4] then
  -- Start with a write that a full server allows: it then allows the others, too.
  call('ZREM', Q, token)
  fence, refusal = grant_lock(token, ttl, label)
else
  return {'busy'}
end
return refusal or fence
