-- acquire_set | KEYS L×n q×n f×n w×n of n different locks [m] | ARGV token×n place value k (ttl label)×k [retention] | {set (fence remaining)×k} · {quick fence step} · {taken index} · {queued rank remaining foreign ticket} · {full}
-- Takes exclusive locks. A caller that does not wait gets all or none. One that waits gets those before the first taken
-- lock, or joins the queue if that is the first of all. `quick` grants all locks for their whole ttl, with fences `step` apart.
-- place: as for acquire, or 'fixed' if each ttl is a fixed expiry (0: none). Only such locks store `value`.
-- k: n, or 1 if all locks have the same ttl and label.
local call, KEYS, ARGV = redis.call, KEYS, ARGV
local total = math.floor(#KEYS / 4)
local WATERMARK, place, value, terms = KEYS[4 * total + 1], ARGV[total + 1], ARGV[total + 2], tonumber(ARGV[total + 3])
local RETENTION = ARGV[total + 4 + 2 * terms]

--@retention

local time = call('TIME')

--@common

--@fixed

-- Points the shared functions at a lock, and returns its token, ttl and label.
local function select_lock(i)
  L, Q, F, W = KEYS[i], KEYS[total + i], KEYS[2 * total + i], KEYS[3 * total + i]
  local at = total + 2 + 2 * math.min(i, terms)
  return ARGV[i], ARGV[at], ARGV[at + 1]
end

-- Check every lock before the first grant, as a script that ends early keeps its writes.
-- `holders` has the locks that their token holds already: by an offer, or as the request is repeated.
local count, holders, fences = total, {}, {}
local are_free = call('EXISTS', unpack(KEYS, 1, 2 * total)) == 0
for i = 1, are_free and 0 or total do
  local token, ttl, label = select_lock(i)
  if call('EXISTS', L, Q) > 0 then
    local holder = call('GET', L)
    if not holder then
      local granted, _, refusal = grant_to_next_waiter({[token] = true})
      if refusal then return refusal end
      holder = granted
    end
    fences[i] = place == 'fixed' and fence_of_attempt(token, holder)
    if holder == token or fences[i] then
      holders[i] = holder
    elseif holder or call('EXISTS', Q) == 1 then
      local remaining, foreign = cap_and_read_ttl(holder)
      local client, mode, window, ticket = string.match(place, '^(%S+) (%S+) (%d+) (%d+)$')
      if not client then return {'taken', i - 1} end
      if i == 1 then
        ticket = join_queue(token, ttl, label, client, mode, tonumber(window), tonumber(ticket))
        return ticket and {'queued', call('ZRANK', Q, token), remaining, foreign, ticket} or {'full'}
      end
      count = i - 1
      break
    end
  end
end

local old_watermark = read_watermark()
cached_watermark = WATERMARK and old_watermark

-- Fast path for free locks with one ttl: two commands for each, and the fences that next_fence() would give. It ends before
-- a lock whose record is ahead of the clock, or unusual. That lock and the rest get their grants below.
local step, quick_count = WATERMARK and 1 or 0, 0
local _, quick_ttl, quick_label = select_lock(1)
if are_free and terms == 1 and old_watermark < now_us and now_us + total <= FENCE_LIMIT
    and (place ~= 'fixed' or quick_ttl ~= '0' and not is_chosen_value(value)) then
  local head, tail = ' ' .. quick_ttl .. ' ', ' ' .. quick_label
  -- The record is as record_fixed() writes it.
  if place == 'fixed' then head, tail = head .. '~' .. redis.sha1hex(value) .. '~', '~' .. tail end
  local stored, life, try = place == 'fixed' and value, format_integer(quick_ttl + retention), redis.pcall
  for i = 1, total do
    local record, fence = KEYS[2 * total + i], format_integer(now_us + step * (i - 1))
    local last = try('SET', record, fence .. head .. ARGV[i] .. tail, 'PX', life, 'GET')
    -- Fences of 16 digits can be compared as strings. An error is a table of length 0.
    if last and not (#last > 16 and last:byte(17) == 32 and last < fence) then
      if type(last) == 'string' then
        -- Restore the old record, whose expiry is lost, for as long as any fence is kept.
        local lead = lead_over_clock(string.match(last, '^%d+'), time)
        call('SET', record, last, 'PX', format_integer(math.max(WEEK, retention) + lead))
      end
      break
    end
    call('SET', KEYS[i], stored or ARGV[i], 'PX', quick_ttl)
    fences[i], quick_count = fence, i
  end
  if quick_count > 0 then cached_watermark = WATERMARK and now_us + quick_count - 1 end
end

local reply = quick_count == total and {'quick', fences[1], step} or {'set'}
for i = 1, quick_count == total and 0 or count do
  local token, ttl, label = select_lock(i)
  local fence, refusal = fences[i], nil
  if not fence and place == 'fixed' then
    fence, refusal = grant_fixed(token, ttl, value, label, holders[i])
  elseif not fence then
    fence, refusal = (holders[i] and confirm_sole_holder or grant_lock)(token, ttl, label)
  end
  if refusal then
    for earlier = 1, i - 1 do
      if not holders[earlier] then call('DEL', KEYS[earlier]) end
    end
    reply = refusal
    break
  end
  reply[2 * i] = fence
  reply[2 * i + 1] = place == 'fixed' and call('PTTL', L) or tonumber(ttl)
end
if WATERMARK and cached_watermark > old_watermark then write_watermark(format_integer(cached_watermark)) end
return reply
