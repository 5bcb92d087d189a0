-- acquire_shared_set | KEYS (L f q w h i)×n [m] | ARGV 'token ttl label'×n place [retention] | {holders (fence slot)×k} · {taken index} · {queued rank remaining foreign ticket} · {full} · {kind theirs(r,s)}
-- Does what acquire_set does, for leases of any mode. Only claims on slots may name a lock more than once.
local call, KEYS, ARGV = redis.call, KEYS, ARGV
local total = math.floor(#KEYS / 6)
local WATERMARK, first_place, RETENTION = KEYS[6 * total + 1], ARGV[total + 1], ARGV[total + 2]

--@retention

local time = call('TIME')

--@common

--@trim

--@shared

-- Points the shared functions at the lock of a claim, and returns the claim's token, ttl and label.
local function select_claim(i)
  L, F, Q, W, H, I = unpack(KEYS, 6 * i - 5, 6 * i)
  return string.match(ARGV[i], '^(%S+) (%d+) (.*)')
end

local function is_holder(token, holder)
  local score = is_shared_marker(holder) and tonumber(call('ZSCORE', H, token) or nil)
  return holder == token or score and math.floor(score / SLOTS) >= now
end

-- Whether the lock has room for this token after `earlier` other claims of the set have got it.
local function has_room(token, holder, earlier)
  local sharing, most = sharing_mode(token)
  local limit = (sharing and most or 1) - earlier
  if limit < 1 or not holder then return limit >= 1 end
  if not sharing or sharing_mode(holder) ~= sharing then return false end
  if is_shared_marker(holder) then return find_free_slot(holder, limit) ~= nil end
  return limit > 1
end

local function reply_to_busy(token, ttl, label, place)
--@busy
end

-- Check every claim before the first grant, as a script that ends early keeps its writes.
-- `was_held` marks the claims that hold their lock already: by an offer, or as the request is repeated.
local count, was_held, new_claims = total, {}, {}
for i = 1, total do
  local token, ttl, label = select_claim(i)
  local has_waiters = call('EXISTS', Q) == 1
  if has_waiters then
    local refusal = admit_waiters({[token] = true})
    if refusal then return refusal end
    has_waiters = call('EXISTS', Q) == 1
  end
  local holder, earlier = call('GET', L), new_claims[L] or 0
  if is_holder(token, holder) then
    was_held[i] = true
  elseif not has_waiters and has_room(token, holder, earlier) then
    new_claims[L] = earlier + 1
  else
    local reply = reply_to_busy(token, ttl, label, i == 1 and first_place or '')
    if reply[1] ~= 'busy' then return reply end
    if first_place == '' then return {'taken', i - 1} end
    count = i - 1
    break
  end
end

local old_watermark = read_watermark()
cached_watermark = WATERMARK and old_watermark

-- Returns fence and slot, or nil, nil and an error.
local function grant(i)
  local token, ttl, label = select_claim(i)
  if was_held[i] then return confirm_holder(token, ttl, label) end
  local holder = call('GET', L)
  if holder then return add_shared_holder(token, ttl, label, holder) end
  local fence, refusal = grant_lock(token, ttl, label)
  return fence, 0, refusal
end

local function undo_grant(i)
  local token = select_claim(i)
  local holder = call('GET', L)
  if holder == token then call('DEL', L) else remove_shared_holder(token, holder) end
end

local reply = {'holders'}
for i = 1, count do
  local fence, slot, refusal = grant(i)
  if refusal then
    for earlier = 1, i - 1 do
      if not was_held[earlier] then undo_grant(earlier) end
    end
    reply = refusal
    break
  end
  reply[2 * i], reply[2 * i + 1] = fence, slot
end
if WATERMARK and cached_watermark > old_watermark then write_watermark(string.format('%.0f', cached_watermark)) end
return reply
