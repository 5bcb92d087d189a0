-- What the scripts for readers and slots add to common.lua; put in at their line `--@shared`. KEYS: L f q w h i.
-- A token says what it wants: fl1-<22> the lock for itself, fl1-<22>:r to read, fl1-<22>:<n> one of n slots.
-- L is a lone holder's token. From the second holder on it is a mark, fl1-=:r or fl1-=:s, until the last has left.
-- h: token -> the end of its lease in ms * 1024 + its slot; 'free<slot>' -> slot, of one that was given back.
-- i: token -> 'fence ttl label'.
local H, I = KEYS[5], KEYS[6]
local SLOTS, READERS, BATCH = 1024, 10000, 25

-- 'r' to read, 's' for a slot, and of how many; nil for the lock for itself and for other libraries' values.
local function kind(token)
  local wish = token and string.match(token, '^fl1%-[^:]*:([rs%d]%d*)$')
  local slots = tonumber(wish or nil)
  if slots then return 's', slots end
  return wish or nil, READERS
end

local function is_mark(holder)
  return holder and string.sub(holder, 1, 6) == 'fl1-=:'
end

-- A holder whose lease ends first (0) or last (-1): token, end, slot.
local function edge(which)
  local found
  if which == 0 then
    found = call('ZRANGE', H, SLOTS, '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')
  else
    found = call('ZRANGE', H, '-1', '-1', 'WITHSCORES')
  end
  local score = tonumber(found[2])
  if score and score >= SLOTS then return found[1], math.floor(score / SLOTS), score % SLOTS end
end

local function put(token, ends, slot)
  call('ZADD', H, string.format('%.0f', ends * SLOTS + slot), token)
end

-- Says of each key that it lasts as long as L, and a little longer: L alone decides whether the lock is held.
local function last_for(ms)
  call('PEXPIRE', H, ms + 1000)
  call('PEXPIRE', I, ms + 1000)
end

-- The longest TTL among those who share. L is cut to it if the clock stepped back (look in common.lua).
local function longest(mark)
  local last = last_grant()
  if last and last.token == mark then return last.ttl end
  return math.max(call('PTTL', L), 1)
end

-- One that shares leaves, or its time is over; whether it still held.
local function leave(token, mark)
  local score = tonumber(call('ZSCORE', H, token) or nil)
  if not score then return false end
  call('ZREM', H, token)
  call('HDEL', I, token)
  local ends, slot = math.floor(score / SLOTS), score % SLOTS
  if mark ~= 'fl1-=:r' then call('ZADD', H, slot, 'free' .. slot) end
  local _, latest = edge(-1)
  if not latest or latest < now then
    call('DEL', L, H, I)
  elseif latest <= ends then
    -- L ends with the last of them, or whoever waits would wait for one that has left.
    call('PEXPIRE', L, math.max(1, math.min(latest - now, longest(mark))))
  end
  return ends >= now
end

-- A lone holder's lock becomes one that several share. KEEPTTL: a remainder of 0 ms is still a lease.
local function open(holder, mark)
  local remaining, last = math.max(look(holder), 0), last_grant()
  local known = last and last.token == holder
  call('DEL', H, I)
  put(holder, now + remaining, 0)
  call('HSET', I, holder, known and last.fence .. ' ' .. last.ttl .. ' ' .. last.label or '0 0 ')
  last_for(remaining)
  local fence = last and last.fence or string.format('%.0f', now_us)
  record_grant(fence, math.max(known and last.ttl or 0, remaining), mark, '')
  call('SET', L, mark, 'KEEPTTL')
end

-- The lowest slot that nobody has, if fewer than `most` are in: each goes by its own count, as a deploy may change
-- it. Whose time is over gives up the place when it is needed.
local function room(mark, most)
  while true do
    local first, ends = edge(0)
    if not first then return 0 end
    local free = call('ZRANK', H, first)
    local held = call('ZCARD', H) - free
    if held < most then
      if mark == 'fl1-=:r' then return 0 end
      return free > 0 and tonumber(call('ZRANGE', H, '0', '0', 'WITHSCORES')[2]) or held
    end
    if ends >= now then
      -- Nobody was promised more than the longest TTL: the clock stepped back.
      local limit = now + longest(mark)
      local _, latest = edge(-1)
      while latest > limit do
        local token, _, slot = edge(-1)
        put(token, limit, slot)
        _, latest = edge(-1)
      end
      return nil
    end
    leave(first, mark)
  end
end

-- Lets one in beside a holder that wants the same: fence and slot; nil if there is no room; nil, nil and an error.
local function enter(token, ttl, label, holder)
  local wish, most = kind(token)
  if not wish or kind(holder) ~= wish then return nil end
  local mark = 'fl1-=:' .. wish
  if holder ~= mark then
    if most < 2 then return nil end
    open(holder, mark)
  end
  local slot = room(mark, most)
  if not slot then return nil end
  local fence, refusal = mint()
  if refusal then return nil, nil, refusal end
  ttl = tonumber(ttl)
  -- Recorded before it is set, or a look would cut L below the end of a living holder.
  record_grant(fence, math.max(longest(mark), ttl), mark, '')
  call('ZREM', H, 'free' .. slot)
  put(token, now + ttl, slot)
  call('HSET', I, token, fence .. ' ' .. ttl .. ' ' .. label)
  if call('PTTL', L) < ttl then
    last_for(ttl)
    -- The last who was in may have left in room(), and L with it.
    call('SET', L, mark, 'PX', ttl)
  end
  return fence, slot
end

local function tell_sharer(waiter, fence, slot, more)
  local message = table.concat({'S', waiter.token, fence, waiter.ttl, slot, more, L}, ' ')
  local told = redis.pcall(PUSH[waiter.mode][1], 'fl:c:' .. waiter.client, message)
  return type(told) == 'number' and told > 0
end

-- Who is being let in, until that is known to them.
local entering

-- Lets in from the queue's head whoever may hold now, in order, and nobody past a head that may not. After a full
-- batch the last one's client calls again (admit.lua). Returns an error, or nil and how many.
local function admit(mine)
  local verdicts, left, count = {}, WALK_LIMIT, 0
  local holder = call('GET', L)
  while left > 0 and count < BATCH and not (holder and not kind(holder)) do
    local head, removed = first_living(left, mine, verdicts)
    left = left - removed - 1
    if not head or not (PUSH[head.mode] or mine[head.token]) then break end
    local fence, slot, refusal
    entering = head.token
    if holder then
      fence, slot, refusal = enter(head.token, head.ttl, head.label, holder)
    else
      fence, refusal = take(head.token, head.ttl, head.label)
      slot = 0
    end
    if refusal then return refusal end
    if not fence then break end
    remove({head.token})
    count = count + 1
    local told = mine[head.token]
    if not told then
      if kind(head.token) then
        told = tell_sharer(head, fence, slot, count == BATCH and 1 or 0)
      else
        told = tell(head, fence)
      end
    end
    if not told then
      count = count - 1
      if call('GET', L) == head.token then call('DEL', L) else leave(head.token, call('GET', L)) end
    end
    holder = call('GET', L)
  end
  entering = nil
  return nil, count
end

-- For those who give something up: whatever fails, nothing stays held for nobody. How many were let in.
local function let_in()
  if call('EXISTS', Q) == 0 then return 0 end
  local ran, refusal, count = pcall(admit, {})
  if ran then return refusal and 0 or count end
  local holder = call('GET', L)
  if holder == entering then
    call('DEL', L)
  elseif entering and is_mark(holder) then
    leave(entering, holder)
  end
  return 0
end

-- Confirms whoever holds, for its full TTL again: fence and slot; nil if it does not; nil, nil and an error.
local function confirm(token, ttl, label)
  local holder = call('GET', L)
  if holder == token then
    local fence, refusal = keep(token, ttl, label)
    return fence, 0, refusal
  end
  local score = is_mark(holder) and tonumber(call('ZSCORE', H, token) or nil)
  if not score or math.floor(score / SLOTS) < now then return nil end
  remove({token})
  ttl = tonumber(ttl)
  local fence = string.match(call('HGET', I, token) or '', '^%d+')
  if not fence or fence == '0' then
    local refusal
    fence, refusal = mint()
    if refusal then return nil, nil, refusal end
  end
  local last = last_grant()
  if not last or last.token ~= holder or last.ttl < ttl or tonumber(last.fence) < tonumber(fence) then
    local highest = math.max(tonumber(last and last.fence or 0), tonumber(fence))
    record_grant(string.format('%.0f', highest), math.max(longest(holder), ttl), holder, '')
  end
  if math.floor(score / SLOTS) < now + ttl then put(token, now + ttl, score % SLOTS) end
  call('HSET', I, token, fence .. ' ' .. ttl .. ' ' .. label)
  if call('PTTL', L) < ttl then
    last_for(ttl)
    call('PEXPIRE', L, ttl)
  end
  return fence, score % SLOTS
end
