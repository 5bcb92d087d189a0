-- acquire_fixed | KEYS L f q w | ARGV token expiry(0: none) value label | {fixed fence remaining} · {busy remaining foreign}
-- Takes a free lock, or claims one that was offered to this token. It never joins the queue.
local call = redis.call
local token, expiry, value, label = ARGV[1], ARGV[2], ARGV[3], ARGV[4]
local time = call('TIME')

--@common

--@fixed

local holder = call('GET', L)
-- A repeated request changes nothing: it may arrive after the holder has changed the expiry.
local fence, refusal = taken_by(token, holder)
if fence then return {'fixed', fence, call('PTTL', L)} end

if not holder then
  holder, fence, refusal = walk({})
  if refusal then return refusal end
end
if holder == token then
  -- A write that needs no memory: after it the server refuses none of the others.
  call('ZREM', Q, token)
elseif holder or call('EXISTS', Q) == 1 then
  return {'busy', look(holder)}
end

fence, refusal = mint()
if refusal then return refusal end
record_fixed({fence = fence, ttl = tonumber(expiry), label = label}, value, token, '', tonumber(expiry))
if expiry == '0' then call('SET', L, value) else call('SET', L, value, 'PX', expiry) end
pcall(alert_head)
return {'fixed', fence, call('PTTL', L)}
