-- acquire_shared | KEYS L f q w h i [m] | ARGV token ttl [place [label [retention]]] | as acquire · {held fence slot} · {kind theirs(r,s)}
-- Acquires a lock as a reader, or one of its slots.
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], ARGV[5]

--@retention

local token, ttl, label = ARGV[1], ARGV[2], ARGV[4] or ''
local time = call('TIME')

-- Fast path for a free lock without waiters. It returns before the shared functions are defined.
if call('EXISTS', KEYS[1], KEYS[3]) == 0 then
  local owner = token
  --@quick
  if quick then
    call('SET', KEYS[1], token, 'PX', ttl)
    return quick
  end
end

--@common

--@trim

--@shared

-- No barging: the waiters are granted the lock first.
if call('EXISTS', Q) == 1 then
  local refusal = admit_waiters({[token] = true})
  if refusal then return refusal end
end
local fence, slot, refusal = confirm_holder(token, ttl, label)
local holder = call('GET', L)
if not fence and not refusal and call('EXISTS', Q) == 0 then
  if holder then
    fence, slot, refusal = add_shared_holder(token, ttl, label, holder)
  else
    fence, refusal = grant_lock(token, ttl, label)
    slot = 0
  end
end
if refusal then return refusal end
if fence then return {'held', fence, slot} end

local place = ARGV[3] or ''
--@busy
