-- poll | KEYS L f q w h i | ARGV client window then (token ttl)×1..200 | remaining, foreign, then per token {held fence slot} · {queued rank} · {gone}
local call = redis.call
local time = call('TIME')

--@common

--@shared

local client, window = ARGV[1], tonumber(ARGV[2])
local mine = {}
for i = 3, #ARGV, 2 do mine[ARGV[i]] = true end

-- The first write is one that a server without memory allows; after it the server allows the others,
-- too. A heartbeat refused there would make the living look dead.
call('PEXPIRE', Q, QUEUE_LIFE)
call('PEXPIRE', W, QUEUE_LIFE)
if heard(client) then hear(client, window, 0) end
first_living(8, mine, {})
local refusal = admit(mine)
if refusal then return refusal end

local states = {}
for i = 3, #ARGV, 2 do
  local token, state = ARGV[i], nil
  local fence, slot, refusal = confirm(token, ARGV[i + 1], '')
  if refusal then return refusal end
  if fence then
    state = {'held', fence, slot}
  elseif string.match(call('HGET', W, token) or '', '^%S+') == client then
    local rank = call('ZRANK', Q, token)
    if rank then state = {'queued', rank} end
  end
  if not state then
    -- Queue and meta may have been lost one without the other. Or it joined when the lock was on another server
    -- of a cluster, where its client has another channel: nobody would hear it here.
    remove({token})
    state = {'gone'}
  end
  states[#states + 1] = state
end
local holder = call('GET', L)
local remaining, foreign = look(holder)
if holder == 'fl1-=:s' then
  local _, ends = edge(0)
  if ends then remaining = math.max(0, math.min(remaining, ends - now)) end
end
return {remaining, foreign, unpack(states)}
