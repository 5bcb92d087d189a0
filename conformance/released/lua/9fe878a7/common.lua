-- The shared functions, which scripts.rs splices in at a script's line `--@common`. They expect retention.lua,
-- and `time`, the reply to TIME. Keys: L the lock, F its last grant, Q the queue, W the waiters' metadata.
local L, F, Q, W = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local WALK_LIMIT, QUEUE_LIMIT, QUEUE_LIFE = 1000, 10000, 120000
local FENCE_LIMIT = 9007199254740991
-- The commands that notify a waiter, by its mode. A waiter in any other mode polls. In mode S, the client's id
-- has a hash tag whose slot is on this server.
local PUSH = {P = {'PUBLISH', 'NUMSUB'}, S = {'SPUBLISH', 'SHARDNUMSUB'}}

local now_us = time[1] * 1000000 + time[2]
local now = math.floor(now_us / 1000)

-- Returns the record of the last grant; nil if it is missing or malformed.
local function last_grant()
  local record = redis.pcall('GET', F)
  if type(record) ~= 'string' then return nil end
  local fence, ttl, token, label = string.match(record, '^(%d+) (%d+) (%S+) ?(.*)')
  return fence and {fence = fence, ttl = tonumber(ttl), token = token, label = label}
end

-- Records a grant of a lock that lasts `remaining` ms: by default its TTL, and -1 without an expiry. Unless the
-- watermark is relied on, a fence ahead of the clock is kept until the clock has caught up, plus the usual time.
local function record_grant(fence, ttl, token, label, remaining)
  local record = fence .. ' ' .. ttl .. ' ' .. token .. ' ' .. label
  if remaining == -1 then return call('SET', F, record) end
  local life = (remaining or ttl) + retention + (is_brief and 0 or lead_over_clock(fence, time))
  call('SET', F, record, 'PX', string.format('%.0f', life))
end

-- Makes the record outlast a lock that was just renewed.
local function keep_record(remaining)
  if call('PTTL', F) < remaining + 120000 then call('PEXPIRE', F, remaining + 180000) end
end

local function read_watermark()
  local watermark = WATERMARK and redis.pcall('GET', WATERMARK)
  return type(watermark) == 'string' and tonumber(string.match(watermark, '^%d+$')) or 0
end

local function write_watermark(fence)
  if WATERMARK then call('SET', WATERMARK, fence, 'PX', string.format('%.0f', WEEK + lead_over_clock(fence, time))) end
end

-- A script that grants many locks reads the watermark into this variable, and writes it back once, at its end.
local cached_watermark

-- Returns the next fence, and raises the watermark to it; or nil and an error.
local function next_fence()
  local last, watermark = last_grant(), cached_watermark or read_watermark()
  local fence = math.max((last and tonumber(last.fence) or 0) + 1, watermark + 1, now_us)
  if fence > FENCE_LIMIT then
    return nil, redis.error_reply('FENCELIMIT fences have reached 2^53; nothing was granted')
  end
  -- Concatenation would print 14 digits.
  local text = string.format('%.0f', fence)
  if cached_watermark then cached_watermark = fence else write_watermark(text) end
  return text
end

-- Grants the free lock. Returns the fence, or nil and an error.
local function grant_lock(token, ttl, label)
  local fence, refusal = next_fence()
  if refusal then return nil, refusal end
  record_grant(fence, ttl, token, label)
  call('SET', L, token, 'PX', ttl)
  return fence
end

-- Whether the record is that of a lock with a fixed expiry (fixed.lua), which this value holds.
local function is_fixed(last, holder)
  return last and string.byte(last.token) == 126 and string.sub(last.token, 2, 41) == redis.sha1hex(holder)
end

-- Returns the holder's remaining time, and 1 if it may end without a message: a foreign lock, or a fixed expiry.
-- If our own lease has more time left than its TTL, the clock stepped back, and the lease is cut to its TTL.
local function cap_and_read_ttl(holder)
  if not holder then return -2, 0 end
  local remaining, last = call('PTTL', L), last_grant()
  if last and last.token == holder and (remaining > last.ttl or remaining == -1) then
    call('PEXPIRE', L, last.ttl)
    remaining = last.ttl
  end
  return remaining, string.sub(holder, 1, 4) == 'fl1-' and not is_fixed(last, holder) and 0 or 1
end

-- Returns a client's heartbeat deadline and its number of waiters in this queue, if it has any.
local function read_client_entry(client)
  local deadline, count = string.match(call('HGET', W, '@' .. client) or '', '^(%d+) (%d+)$')
  return tonumber(deadline), tonumber(count)
end

local function write_client_entry(client, deadline, count)
  call('HSET', W, '@' .. client, deadline .. ' ' .. count)
end

-- Records a heartbeat. It never shortens the client's deadline.
local function record_heartbeat(client, window, joined)
  local deadline, count = read_client_entry(client)
  write_client_entry(client, math.max(deadline or 0, now + window), (count or 0) + joined)
end

-- Removes tokens from the queue and the metadata, with the clients that have no waiters left. Returns how many
-- were in the queue. ZREM comes first, as a full server allows it (see poll.lua).
local function remove_waiters(tokens)
  local removed = call('ZREM', Q, unpack(tokens))
  local left = {}
  for _, meta in ipairs(call('HMGET', W, unpack(tokens))) do
    local client = meta and string.match(meta, '^%S+')
    if client then left[client] = (left[client] or 0) + 1 end
  end
  call('HDEL', W, unpack(tokens))
  for client, n in pairs(left) do
    local deadline, count = read_client_entry(client)
    if deadline and count > n then
      write_client_entry(client, deadline, count - n)
    else
      call('HDEL', W, '@' .. client)
    end
  end
  return removed
end

-- Whether a client is alive. `verdicts` caches the result for each client.
local function is_client_alive(client, mode, verdicts)
  local key = mode .. client
  if verdicts[key] == nil then
    local deadline, count = read_client_entry(client)
    local alive = deadline ~= nil and deadline >= now
    -- No heartbeat lasts more than 30 s, so the clock has stepped back.
    if alive and deadline > now + 60000 then write_client_entry(client, now + 30000, count) end
    -- Ask PUBSUB, as the count from PUBLISH would include pattern subscribers.
    if alive and PUSH[mode] then
      local count = redis.pcall('PUBSUB', PUSH[mode][2], 'fl:c:' .. client)
      -- Kvrocks has no PUBSUB in scripts: there, notify_grant() finds out whether the client listens.
      -- Other errors are raised.
      if not string.find(count.err or '', 'not allowed from script', 1, true) then
        alive = (count[2] or call('PUBSUB', PUSH[mode][2], 'fl:c:' .. client)[2]) > 0
      end
    end
    verdicts[key] = alive
  end
  return verdicts[key]
end

-- Returns the first live waiter, and how many dead ones it removed before it (at most `limit`).
-- Tokens in `mine` are the caller's, and so are alive.
local function first_live_waiter(limit, mine, verdicts)
  local dead, found, full, size = {}, nil, false, 1
  repeat
    local tokens = call('ZRANGE', Q, #dead, #dead + size - 1)
    if #tokens == 0 then break end
    local metas = call('HMGET', W, unpack(tokens))
    for i, token in ipairs(tokens) do
      local client, ttl, mode, label = string.match(metas[i] or '', '^(%S+) (%d+) (%S+) ?(.*)')
      if client and (mine[token] or is_client_alive(client, mode, verdicts)) then
        found = {token = token, client = client, ttl = ttl, mode = mode, label = label}
        break
      end
      full = #dead == limit
      if full then break end
      dead[#dead + 1] = token
    end
    size = 100
  until found or full
  if #dead > 0 then remove_waiters(dead) end
  return found, #dead
end

local function notify_grant(waiter, fence)
  local message = 'G ' .. waiter.token .. ' ' .. fence .. ' ' .. waiter.ttl .. ' ' .. L
  local receivers = redis.pcall(PUSH[waiter.mode][1], 'fl:c:' .. waiter.client, message)
  return type(receivers) == 'number' and receivers > 0
end

-- Grants the free lock to the first live waiter. Returns its token and fence; nil if there is none; or nil, nil
-- and an error. A waiter in `mine` gets no message, as the reply tells it. If the first waiter polls, the lock
-- stays free for it.
local function grant_to_next_waiter(mine)
  local verdicts, left = {}, WALK_LIMIT
  while left > 0 do
    local head, removed = first_live_waiter(left, mine, verdicts)
    if not head or not (PUSH[head.mode] or mine[head.token]) then return nil end
    local fence, refusal = grant_lock(head.token, head.ttl, head.label)
    if refusal then return nil, nil, refusal end
    remove_waiters({head.token})
    if mine[head.token] or notify_grant(head, fence) then return head.token, fence end
    call('DEL', L)
    left = left - removed - 1
  end
end

-- Calls grant_to_next_waiter() after a release, and leaves the lock free if that fails. While a cluster's slot
-- migrates, even deleting a missing key can fail.
local function try_hand_over()
  local ran, granted = pcall(grant_to_next_waiter, {})
  if not ran then redis.pcall('DEL', L) end
  return ran and granted
end

-- Confirms a holder, and renews its lease unless it lasts longer already. Returns the grant's fence, or a new one
-- if that was lost; nil and an error if no fence is left.
local function confirm_sole_holder(token, ttl, label)
  ttl = tonumber(ttl)
  local remaining, last = cap_and_read_ttl(token), last_grant()
  local fence = last and last.token == token and last.fence
  if not fence then
    local refusal
    fence, refusal = next_fence()
    if refusal then return nil, refusal end
    record_grant(fence, ttl, token, label)
  elseif remaining < ttl and last.ttl ~= ttl then
    record_grant(fence, ttl, token, last.label)
  end
  if remaining < ttl then call('PEXPIRE', L, ttl) end
  remove_waiters({token})
  keep_record(math.max(remaining, ttl))
  return fence
end

-- Joins the queue. Returns the ticket, or nil if the queue is full.
local function join_queue(token, ttl, label, client, mode, window, ticket)
  first_live_waiter(8, {[token] = true}, {})
  local waiting = call('ZCARD', Q)
  -- A waiter that returns with its ticket cancels its old token only after it has joined.
  if waiting >= QUEUE_LIMIT * (ticket == 0 and 1 or 2) and not call('ZSCORE', Q, token) then return nil end
  -- The ticket doubles as the time of joining. It has 16 digits, so never concatenate it.
  if ticket == 0 then ticket = math.max((call('ZRANGE', Q, -1, -1, 'WITHSCORES')[2] or 0) + 1, now_us) end
  if call('ZADD', Q, 'NX', ticket, token) == 0 then ticket = tonumber(call('ZSCORE', Q, token)) end
  -- Drop the metadata that an evicted queue left behind, or its counts would never reach 0.
  if waiting == 0 then call('DEL', W) end
  local joined = call('HSET', W, token, client .. ' ' .. ttl .. ' ' .. mode .. ' ' .. label)
  record_heartbeat(client, window, joined)
  call('PEXPIRE', Q, QUEUE_LIFE)
  call('PEXPIRE', W, QUEUE_LIFE)
  return ticket
end
