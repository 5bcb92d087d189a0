-- The functions for readers and slots, spliced in after common.lua at a script's line `--@shared`. KEYS: L f q w h i.
-- A token encodes its mode: fl1-<22> is exclusive, fl1-<22>:r a reader, and fl1-<22>:<n> one of n slots.
-- L has a sole holder's token. From the second holder on it has a marker, fl1-=:r or fl1-=:s, until the last has left.
-- h: token -> the end of its lease in ms * 1024 + its slot; 'free<slot>' -> slot, for a released slot.
-- i: token -> 'fence ttl label'.
local H, I = KEYS[5], KEYS[6]
local SLOTS, READERS, BATCH = 1024, 10000, 25

-- Returns 'r' for a reader or 's' for a slot, and the limit of holders; nil for an exclusive or foreign token.
local function sharing_mode(token)
  local sharing = token and string.match(token, '^fl1%-[^:]*:([rs%d]%d*)$')
  local slots = tonumber(sharing or nil)
  if slots then return 's', slots end
  return sharing or nil, READERS
end

local function is_shared_marker(holder)
  return holder and string.sub(holder, 1, 6) == 'fl1-=:'
end

-- Returns the token, end and slot of the holder whose lease ends first (0) or last (-1).
local function holder_by_lease_end(which)
  local found
  if which == 0 then
    found = call('ZRANGE', H, SLOTS, '+inf', 'BYSCORE', 'LIMIT', '0', '1', 'WITHSCORES')
  else
    found = call('ZRANGE', H, '-1', '-1', 'WITHSCORES')
  end
  local score = tonumber(found[2])
  if score and score >= SLOTS then return found[1], math.floor(score / SLOTS), score % SLOTS end
end

local function set_lease_end(token, ends, slot)
  call('ZADD', H, string.format('%.0f', ends * SLOTS + slot), token)
end

-- Makes h and i last a little longer than L, which alone decides whether the lock is held.
local function set_holder_keys_ttl(ms)
  call('PEXPIRE', H, ms + 1000)
  call('PEXPIRE', I, ms + 1000)
end

-- Returns the longest TTL among the holders. L is cut to it if the clock stepped back (cap_and_read_ttl in common.lua).
local function longest_ttl(mark)
  local last = last_grant()
  if last and last.token == mark then return last.ttl end
  return math.max(call('PTTL', L), 1)
end

-- Removes a shared holder that releases or has expired. Returns whether its lease was still valid.
local function remove_shared_holder(token, mark)
  local score = tonumber(call('ZSCORE', H, token) or nil)
  if not score then return false end
  local ends, slot = math.floor(score / SLOTS), score % SLOTS
  -- Read the other holders first: while a cluster's slot migrates, a key that vanished with its last member
  -- can't be read.
  local last, latest = call('ZRANGE', H, '-2', '-1', 'WITHSCORES'), 0
  for i = 1, #last, 2 do
    if last[i] ~= token then latest = math.floor(last[i + 1] / SLOTS) end
  end
  if latest < now then
    call('DEL', L, H, I)
    pcall(trim_record, F)
    return ends >= now
  end
  -- ZREM comes first, as a full server allows it, and then the other writes, too.
  call('ZREM', H, token)
  if mark ~= 'fl1-=:r' then call('ZADD', H, slot, 'free' .. slot) end
  call('HDEL', I, token)
  if latest <= ends then
    -- L must end with the last remaining holder, or waiters would wait for one that has left.
    call('PEXPIRE', L, math.max(1, math.min(latest - now, longest_ttl(mark))))
  end
  return ends >= now
end

-- Converts a sole holder's lock into a shared one. KEEPTTL, as a remainder of 0 ms is still a lease.
local function convert_to_shared(holder, mark)
  local remaining, last = math.max(cap_and_read_ttl(holder), 0), last_grant()
  local known = last and last.token == holder
  call('DEL', H, I)
  set_lease_end(holder, now + remaining, 0)
  call('HSET', I, holder, known and last.fence .. ' ' .. last.ttl .. ' ' .. last.label or '0 0 ')
  set_holder_keys_ttl(remaining)
  local fence = last and last.fence or string.format('%.0f', now_us)
  record_grant(fence, math.max(known and last.ttl or 0, remaining), mark, '')
  call('SET', L, mark, 'KEEPTTL')
end

-- Returns the lowest free slot, if there are fewer than `most` holders. Each claim brings its own limit, as a
-- deployment may change it. An expired holder is removed when its place is needed.
local function find_free_slot(mark, most)
  while true do
    local first, ends = holder_by_lease_end(0)
    if not first then return 0 end
    local free = call('ZRANK', H, first)
    local held = call('ZCARD', H) - free
    if held < most then
      if mark == 'fl1-=:r' then return 0 end
      return free > 0 and tonumber(call('ZRANGE', H, '0', '0', 'WITHSCORES')[2]) or held
    end
    if ends >= now then
      -- No lease lasts beyond the longest TTL unless the clock stepped back, so cut those that do.
      local limit = now + longest_ttl(mark)
      local _, latest = holder_by_lease_end(-1)
      while latest > limit do
        local token, _, slot = holder_by_lease_end(-1)
        set_lease_end(token, limit, slot)
        _, latest = holder_by_lease_end(-1)
      end
      return nil
    end
    remove_shared_holder(first, mark)
  end
end

-- Adds a holder beside others of its kind. Returns fence and slot; nil if there is no room; or nil, nil and an error.
local function add_shared_holder(token, ttl, label, holder)
  local sharing, most = sharing_mode(token)
  if not sharing or sharing_mode(holder) ~= sharing then return nil end
  local mark = 'fl1-=:' .. sharing
  if holder ~= mark then
    if most < 2 then return nil end
    convert_to_shared(holder, mark)
  end
  local slot = find_free_slot(mark, most)
  if not slot then return nil end
  local fence, refusal = next_fence()
  if refusal then return nil, nil, refusal end
  ttl = tonumber(ttl)
  -- Record the TTL before setting it, or cap_and_read_ttl() would cut L below the end of a live holder's lease.
  record_grant(fence, math.max(longest_ttl(mark), ttl), mark, '')
  call('ZREM', H, 'free' .. slot)
  set_lease_end(token, now + ttl, slot)
  call('HSET', I, token, fence .. ' ' .. ttl .. ' ' .. label)
  local remaining = call('PTTL', L)
  set_holder_keys_ttl(math.max(remaining, ttl))
  -- find_free_slot() may have removed the last holder, and L with it.
  if remaining < ttl then call('SET', L, mark, 'PX', ttl) end
  return fence, slot
end

local function notify_shared_grant(waiter, fence, slot, more)
  local message = table.concat({'S', waiter.token, fence, waiter.ttl, slot, more, L}, ' ')
  local receivers = redis.pcall(PUSH[waiter.mode][1], 'fl:c:' .. waiter.client, message)
  return type(receivers) == 'number' and receivers > 0
end

-- The waiter that is being granted the lock, until it is notified.
local entering

-- Grants the lock to the waiters in order, and stops at the first that can't hold it now. After a full batch, the
-- last one's client continues (admit.lua). Returns an error, or nil and the number of grants.
local function admit_waiters(mine)
  local verdicts, left, count = {}, WALK_LIMIT, 0
  local holder = call('GET', L)
  while left > 0 and count < BATCH and not (holder and not sharing_mode(holder)) do
    local head, removed = first_live_waiter(left, mine, verdicts)
    left = left - removed - 1
    if not head or not (PUSH[head.mode] or mine[head.token]) then break end
    local fence, slot, refusal
    entering = head.token
    if holder then
      fence, slot, refusal = add_shared_holder(head.token, head.ttl, head.label, holder)
    else
      fence, refusal = grant_lock(head.token, head.ttl, head.label)
      slot = 0
    end
    if refusal then return refusal end
    if not fence then break end
    remove_waiters({head.token})
    count = count + 1
    local notified = mine[head.token]
    if not notified then
      if sharing_mode(head.token) then
        notified = notify_shared_grant(head, fence, slot, count == BATCH and 1 or 0)
      else
        notified = notify_grant(head, fence)
      end
    end
    if not notified then
      count = count - 1
      if call('GET', L) == head.token then call('DEL', L) else remove_shared_holder(head.token, call('GET', L)) end
    end
    holder = call('GET', L)
  end
  entering = nil
  return nil, count
end

-- Calls admit_waiters() after a release, and undoes a half-made grant if that fails. Returns the number of grants.
local function try_admit_waiters()
  if call('EXISTS', Q) == 0 then return 0 end
  local ran, refusal, count = pcall(admit_waiters, {})
  if ran then return refusal and 0 or count end
  -- While a cluster's slot migrates, even reading a free lock can fail.
  local holder = redis.pcall('GET', L)
  if type(holder) ~= 'string' then return 0 end
  if holder == entering then
    call('DEL', L)
  elseif entering and is_shared_marker(holder) then
    remove_shared_holder(entering, holder)
  end
  return 0
end

-- Confirms a holder, and renews its lease. Returns fence and slot; nil if it is no holder; or nil, nil and an error.
local function confirm_holder(token, ttl, label)
  local holder = call('GET', L)
  if holder == token then
    local fence, refusal = confirm_sole_holder(token, ttl, label)
    return fence, 0, refusal
  end
  local score = is_shared_marker(holder) and tonumber(call('ZSCORE', H, token) or nil)
  if not score or math.floor(score / SLOTS) < now then return nil end
  remove_waiters({token})
  ttl = tonumber(ttl)
  -- A poll does not carry the label, so keep the grant's.
  local fence, granted_label = string.match(call('HGET', I, token) or '', '^(%d+) %d+ (.*)')
  if label == '' then label = granted_label or '' end
  if not fence or fence == '0' then
    local refusal
    fence, refusal = next_fence()
    if refusal then return nil, nil, refusal end
  end
  local last = last_grant()
  if not last or last.token ~= holder or last.ttl < ttl or tonumber(last.fence) < tonumber(fence) then
    local highest = math.max(tonumber(last and last.fence or 0), tonumber(fence))
    record_grant(string.format('%.0f', highest), math.max(longest_ttl(holder), ttl), holder, '')
  end
  if math.floor(score / SLOTS) < now + ttl then set_lease_end(token, now + ttl, score % SLOTS) end
  call('HSET', I, token, fence .. ' ' .. ttl .. ' ' .. label)
  local remaining = call('PTTL', L)
  set_holder_keys_ttl(math.max(remaining, ttl))
  if remaining < ttl then call('PEXPIRE', L, ttl) end
  keep_record(math.max(remaining, ttl))
  return fence, score % SLOTS
end
