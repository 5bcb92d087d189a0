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
if holder == token then
  -- Start with a write that a full server allows: it then allows the others, too.
  call('ZREM', Q, token)
elseif holder or call('EXISTS', Q) == 1 then
  return {'busy', cap_and_read_ttl(holder)}
end

fence, refusal = next_fence()
if refusal then return refusal end
local grant = {fence = fence, ttl = tonumber(expiry), label = label}
local remaining = expiry == '0' and -1 or grant.ttl
record_fixed(grant, value, token, '', remaining)
-- One millisecond less makes the expiry differ from that of every later SET with the same TTL.
if is_chosen_value(value) and grant.ttl > 1 then expiry = format_integer(grant.ttl - 1) end
if expiry == '0' then call('SET', L, value) else call('SET', L, value, 'PX', expiry) end
if is_chosen_value(value) then record_fixed(grant, value, token, expiry_stamp() or '', remaining) end
pcall(wake_first_waiter)
return {'fixed', fence, call('PTTL', L)}
