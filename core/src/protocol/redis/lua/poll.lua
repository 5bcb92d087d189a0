-- poll | KEYS L f q w h i [m] | ARGV client window then (token ttl)×1..200 [retention] | remaining, foreign, then per token {held fence slot} · {queued rank [first]} · {gone}
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], #ARGV % 2 == 1 and table.remove(ARGV)

--@retention

local time = call('TIME')

--@common

--@trim

--@shared

local client, window = ARGV[1], tonumber(ARGV[2])
local mine = {}
for i = 3, #ARGV, 2 do mine[ARGV[i]] = true end

-- The first waiter polls a foreign lock between its heartbeats, which are at least 0.3 windows apart. Such a poll
-- can grant nothing, and writes nothing, as each write goes to the replicas and the AOF.
local deadline = read_client_entry(client)
local function is_between_heartbeats()
  if not deadline or deadline - now <= 0.7 * window then return false end
  local holder = redis.pcall('GET', L)
  if type(holder) ~= 'string' or not mine[call('ZRANGE', Q, 0, 0)[1] or ''] then return false end
  return select(2, cap_and_read_ttl(holder)) == 1
end

if not is_between_heartbeats() then
  -- Start with a write that a full server allows: it then allows the others, too. A refused heartbeat would make
  -- live waiters look dead.
  call('PEXPIRE', Q, QUEUE_LIFE)
  call('PEXPIRE', W, QUEUE_LIFE)
  if deadline then record_heartbeat(client, window, 0) end
end
local head = first_live_waiter(8, mine, {})
local refusal = admit_waiters(mine)
if refusal then return refusal end

-- A waiter without messages is never handed the lock. If its client has forgotten it, it blocks the queue.
local first = head and head.client == client and not PUSH[head.mode] and not mine[head.token]

local states = {}
for i = 3, #ARGV, 2 do
  local token, state = ARGV[i], nil
  local fence, slot, refusal = confirm_holder(token, ARGV[i + 1], '')
  if refusal then return refusal end
  if fence then
    state = {'held', fence, slot}
  elseif string.match(call('HGET', W, token) or '', '^%S+') == client then
    local rank = call('ZRANK', Q, token)
    if rank then state = {'queued', rank, first and head.token or nil} end
  end
  if not state then
    -- The queue or the metadata may have been lost without the other. Or the waiter joined on another cluster node,
    -- where its client has another channel, so that no message from here would reach it.
    remove_waiters({token})
    state = {'gone'}
  end
  states[#states + 1] = state
end
local holder = call('GET', L)
local remaining, foreign = cap_and_read_ttl(holder)
if holder == 'fl1-=:s' then
  local _, ends = holder_by_lease_end(0)
  if ends then remaining = math.max(0, math.min(remaining, ends - now)) end
end
return {remaining, foreign, unpack(states)}
