-- reclaim | KEYS L f q w h i [m] | ARGV token ttl fence slot label end_of_pause action(extend,refresh_fence,release,marker) [retention] | as that action's script; extend and marker: 0 · 1 · 2 restored
-- Serves a holder in the recovery pause, when the server may have forgotten its lease. `fence` is 0 without a lease.
-- The action `marker` restores a done marker for the rest of its `ttl`, and never prolongs one.
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], ARGV[8]

--@retention

--@trim

local time = call('TIME')

--@common

--@shared

local token, ttl, fence, slot, label, action = ARGV[1], tonumber(ARGV[2]), ARGV[3], tonumber(ARGV[4]), ARGV[5], ARGV[7]
local holder, last, sharing = call('GET', L), last_grant(), sharing_mode(token)
local score = is_shared_marker(holder) and tonumber(call('ZSCORE', H, token) or nil)
local is_paused = now < tonumber(ARGV[6])
local is_known = holder == token or score and math.floor(score / SLOTS) >= now
-- The field that marks this lease as released. It is in W, as H and I end with the lock's last holder.
local RELEASED = '-' .. token
local function is_later(other) return tonumber(other) > tonumber(fence) end
local function may_share(other) return sharing and sharing_mode(other) == sharing end

-- An earlier grant has ended, or this lease would not exist. A later one wins, and so does another library.
local function may_restore()
  if not is_paused or fence == '0' or call('HGET', W, RELEASED) then return false end
  if holder and not (last and last.token == holder or is_fixed(last, holder)) then return false end
  return not last or last.token == token or may_share(last.token) or not is_later(last.fence)
end

-- Makes room in the lease's slot. Returns false if a later grant has it.
local function clear_slot()
  -- h has one member for each slot up to its highest, so only a conflict needs a search.
  if not score then
    local count = call('ZCARD', H)
    for gap = count, slot - 1 do call('ZADD', H, gap, 'free' .. gap) end
    if call('ZREM', H, 'free' .. slot) == 1 or slot >= count then return true end
  end
  local members, owners, top = call('ZRANGE', H, 0, -1, 'WITHSCORES'), {}, slot
  for i = 1, #members, 2 do
    local taken = members[i + 1] % SLOTS
    if members[i] ~= token then owners[taken], top = members[i], math.max(top, taken) end
  end
  if owners[slot] then
    if is_later(string.match(call('HGET', I, owners[slot]) or '0', '^%d+')) then return false end
    call('ZREM', H, owners[slot])
    call('HDEL', I, owners[slot])
  end
  -- find_free_slot() expects no gaps.
  for gap = 0, top do
    if gap ~= slot and not owners[gap] then call('ZADD', H, gap, 'free' .. gap) end
  end
  return true
end

local is_held = is_known or may_restore()
if action == 'marker' then
  -- A fence is at least the time of its grant.
  local left = math.min(ttl, math.floor(fence / 1000) + ttl - now)
  if is_known or not is_held or left <= 0 then return is_known and 1 or 0 end
  -- Start with a write that a full server allows: it then allows the others, too.
  call('DEL', L)
  record_grant(fence, ARGV[2], token, label, left)
  call('SET', L, token, 'PX', string.format('%.0f', left))
  next_fence()
  return 2
end
-- Start with a write that a full server allows: it then allows the others, too.
remove_waiters({token})
if action == 'release' then
  if is_held and is_paused and not sharing and fence ~= '0' then
    -- Any other holder is an earlier one. The record keeps a late renewal from restoring this lease.
    call('DEL', L, H, I)
    record_grant(string.format('%.0f', math.max(fence + 1, last and last.fence or 0)), 0, '-', '')
  elseif holder == token then
    call('DEL', L)
    pcall(trim_record, F)
  elseif score then
    remove_shared_holder(token, holder)
  end
  if is_paused and fence ~= '0' and (sharing or not is_held) then
    -- The record of the last grant can't keep a late renewal from restoring this lease, as it is about others, too.
    call('HSET', W, RELEASED, '')
    call('PEXPIRE', W, math.max(ARGV[6] - now, call('PTTL', W)))
  end
  -- A grant in the pause would count as later than a lease that is still to be restored.
  if not is_paused then try_admit_waiters() end
  return is_held and 1 or 0
end
if not is_held then return 0 end
if sharing then
  local mark = 'fl1-=:' .. sharing
  if not may_share(holder) then
    call('DEL', L, H, I)
  elseif holder ~= mark then
    convert_to_shared(holder, mark)
    -- The conversion has put the sole holder's lease end into h. Read it, so that a shorter renewal can't lower it.
    score = tonumber(call('ZSCORE', H, token) or nil)
  end
  if sharing == 's' and not (score and score % SLOTS == slot) and not clear_slot() then return 0 end
  call('SET', L, mark, 'PX', ttl, 'NX')
  set_lease_end(token, math.max(now + ttl, math.floor((score or 0) / SLOTS)), slot)
  call('HSET', I, token, fence .. ' ' .. ttl .. ' ' .. label)
  confirm_holder(token, ttl, label)
else
  if holder == token then ttl = math.max(ttl, call('PTTL', L)) end
  record_grant(fence, ttl, token, label)
  call('SET', L, token, 'PX', ttl)
end
-- This raises the watermark above the restored fence.
local new_fence, refusal = next_fence()
if action == 'extend' then return is_known and 1 or 2 end
if refusal then return refusal end
record_grant(new_fence, ttl, token, label)
return {new_fence, call('EXISTS', Q)}
