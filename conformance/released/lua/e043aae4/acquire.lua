-- acquire | KEYS L f q w [m] | ARGV token ttl [place [label [retention]]] | fence · {busy remaining foreign} · {queued rank remaining foreign ticket} · {full}
-- place: 'client mode(P,S,-) window ticket'; '' or left out if the caller does not wait
local call, KEYS, ARGV = redis.call, KEYS, ARGV
local WATERMARK, RETENTION = KEYS[5], ARGV[5]

--@retention

local token, ttl, label = ARGV[1], ARGV[2], ARGV[4] or ''
local time = call('TIME')

-- Fast path for a free lock without waiters. It returns before the shared functions are defined.
if call('EXISTS', KEYS[1], KEYS[3]) == 0 then
  local owner = token
  --@quick
  if quick then
    -- With GET, the reply is nil, which costs less than the table for OK.
    call('SET', KEYS[1], token, 'PX', ttl, 'GET')
    return quick
  end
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
