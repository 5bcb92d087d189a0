-- acquire | KEYS L f q w [m] | ARGV token ttl [place [label [retention]]] | fence · {busy remaining foreign} · {queued rank remaining foreign ticket} · {full}
-- place: 'client mode(P,S,-) window ticket'; '' or left out if the caller does not wait
local call = redis.call
local WATERMARK, RETENTION = KEYS[5], ARGV[5]

--@retention

local token, ttl, label = ARGV[1], ARGV[2], ARGV[4] or ''
local time = call('TIME')

--@quick

-- Fast path for a free lock without waiters. It returns before the shared functions are defined.
local quick = quick_grant(token, token, ttl, label, time, 'NX')
if quick then
  if call('EXISTS', KEYS[3]) == 0 then return quick end
  call('DEL', KEYS[1])
end
local holder = call('GET', KEYS[1])

--@common

local function fence_or_error(fence, refusal)
  return refusal or fence
end

if holder == token then return fence_or_error(confirm_sole_holder(token, ttl, label)) end
if not holder then
  local granted, fence, refusal = grant_to_next_waiter({[token] = true})
  if refusal or granted == token then return fence_or_error(fence, refusal) end
  -- No barging: a newcomer takes the lock only if nobody is left in the queue.
  if not granted and call('EXISTS', Q) == 0 then return fence_or_error(grant_lock(token, ttl, label)) end
  holder = granted
end

local remaining, foreign = cap_and_read_ttl(holder)
local client, mode, window, ticket = string.match(ARGV[3] or '', '^(%S+) (%S+) (%d+) (%d+)$')
if not client then return {'busy', remaining, foreign} end
ticket = join_queue(token, ttl, label, client, mode, tonumber(window), tonumber(ticket))
if not ticket then return {'full'} end
return {'queued', call('ZRANK', Q, token), remaining, foreign, ticket}
