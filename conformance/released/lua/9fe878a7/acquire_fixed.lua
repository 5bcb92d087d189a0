-- acquire_fixed | KEYS L f q w [m] | ARGV token expiry(0: none) value label [retention] | {fixed fence remaining} · {busy remaining foreign}
-- Takes a free lock, or claims one that was offered to this token. It never joins the queue.
local call = redis.call
local WATERMARK, RETENTION = KEYS[5], ARGV[5]

--@retention

local token, expiry, value, label = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local time = call('TIME')

-- Fast path for a free lock without waiters, if the value is fencelock's own. The record is as in fixed.lua.
if expiry ~= '0' and string.sub(value, 1, 4) == 'fl1-' and call('EXISTS', KEYS[1], KEYS[3]) == 0 then
  local ttl, owner = expiry, '~' .. redis.sha1hex(value) .. '~' .. token .. '~'
  --@quick
  if quick then
    call('SET', KEYS[1], value, 'PX', expiry)
    return {'fixed', quick, tonumber(expiry)}
  end
end

--@common

--@fixed

local holder = call('GET', L)
-- A repeated request changes nothing: it may arrive after the holder has changed the expiry.
local fence, refusal = fence_of_attempt(token, holder)
if fence then return {'fixed', fence, call('PTTL', L)} end

if not holder then
  holder, fence, refusal = grant_to_next_waiter({})
  if refusal then return refusal end
end
if holder ~= token and (holder or call('EXISTS', Q) == 1) then return {'busy', cap_and_read_ttl(holder)} end

fence, refusal = grant_fixed(token, expiry, value, label, holder)
return refusal or {'fixed', fence, call('PTTL', L)}
