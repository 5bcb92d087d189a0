-- acquire_set | KEYS (L f q w)×n of n different locks [m] | ARGV (token ttl label value)×n place [retention] | {set (fence remaining)×k} · {taken index} · {queued rank remaining foreign ticket} · {full}
-- Takes exclusive locks. A caller that does not wait gets all or none. One that waits gets those before the first taken
-- lock, or joins the queue if that is the first of all.
-- place: as for acquire, or 'fixed' if each ttl is a fixed expiry (0: none). Only those locks store their `value`.
local call, KEYS, ARGV = redis.call, KEYS, ARGV
local count = math.floor(#KEYS / 4)
local WATERMARK, place, RETENTION = KEYS[4 * count + 1], ARGV[4 * count + 1], ARGV[4 * count + 2]

--@retention

local time = call('TIME')

--@common

--@fixed

-- Points the shared functions at a lock, and returns its arguments.
local function select_lock(i)
  L, F, Q, W = unpack(KEYS, 4 * i - 3, 4 * i)
  return unpack(ARGV, 4 * i - 3, 4 * i)
end

-- Check every lock before the first grant, as a script that ends early keeps its writes.
-- `holders` has the locks that their token holds already: by an offer, or as the request is repeated.
local holders, fences = {}, {}
for i = 1, count do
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

local reply, old_watermark = {'set'}, read_watermark()
cached_watermark = WATERMARK and old_watermark
for i = 1, count do
  local token, ttl, label, value = select_lock(i)
  local fence, refusal = fences[i], nil
  if place ~= 'fixed' then
    fence, refusal = (holders[i] and confirm_sole_holder or grant_lock)(token, ttl, label)
  elseif not fence then
    fence, refusal = grant_fixed(token, ttl, value, label, holders[i])
  end
  if refusal then
    for earlier = 1, i - 1 do
      if not holders[earlier] then call('DEL', KEYS[4 * earlier - 3]) end
    end
    reply = refusal
    break
  end
  reply[2 * i] = fence
  reply[2 * i + 1] = place == 'fixed' and call('PTTL', L) or tonumber(ttl)
end
if WATERMARK and cached_watermark > old_watermark then write_watermark(format_integer(cached_watermark)) end
return reply
