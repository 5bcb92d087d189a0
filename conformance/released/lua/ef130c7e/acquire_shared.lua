-- acquire_shared | KEYS L f q w h i | ARGV token ttl [place [label]] | as acquire · {held fence slot} · {kind theirs(r,s)}
-- For tokens that want to read, or a slot.
local call = redis.call
local token, ttl, label = ARGV[1], ARGV[2], ARGV[4] or ''
local time = call('TIME')

--@quick

-- Nobody holds and nobody waits: decided before the shared functions are even defined.
local quick = quick_grant(token, ttl, label, time, 'NX')
if quick then
  if call('EXISTS', KEYS[3]) == 0 then return quick end
  call('DEL', KEYS[1])
end

--@common

--@shared

-- Behind all waiters.
if call('EXISTS', Q) == 1 then
  local refusal = admit({[token] = true})
  if refusal then return refusal end
end
local fence, slot, refusal = confirm(token, ttl, label)
local holder = call('GET', L)
if not fence and not refusal and call('EXISTS', Q) == 0 then
  if holder then
    fence, slot, refusal = enter(token, ttl, label, holder)
  else
    fence, refusal = take(token, ttl, label)
    slot = 0
  end
end
if refusal then return refusal end
if fence then return {'held', fence, slot} end

holder = call('GET', L)
local wish, theirs = kind(token), kind(holder)
if theirs and theirs ~= wish then return {'kind', theirs} end
local remaining, foreign = look(holder)
if theirs == 's' and is_mark(holder) then
  local _, ends = edge(0)
  if ends then remaining = math.max(0, math.min(remaining, ends - now)) end
end
local client, mode, window, ticket = string.match(ARGV[3] or '', '^(%S+) (%S+) (%d+) (%d+)$')
if not client then return {'busy', remaining, foreign} end
ticket = join(token, ttl, label, client, mode, tonumber(window), tonumber(ticket))
if not ticket then return {'full'} end
return {'queued', call('ZRANK', Q, token), remaining, foreign, ticket}
