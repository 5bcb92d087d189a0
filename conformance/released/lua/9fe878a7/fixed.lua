-- The functions for locks with a fixed expiry, spliced in after common.lua at a script's line `--@fixed`.
-- In place of a token, the record of such a lock has `~<SHA-1 of L><receipts>~<attempt>~<stamp>`: the receipts of the
-- last additions, the token of the attempt that took the lock, and the stamp of the last request that set its expiry.
-- Once the expiry of a chosen value has changed, expire.lua appends `~` and that expiry.
-- The record never names the value of L, so no version of cap_and_read_ttl() cuts the expiry.

local function format_integer(number) return string.format('%.0f', number) end

-- Writes the record of a lock that lasts `remaining` ms; -1 without an expiry.
local function record_fixed(grant, value, attempt, stamp, remaining, receipts)
  local head = '~' .. redis.sha1hex(value) .. (receipts or '')
  record_grant(grant.fence, format_integer(grant.ttl), head .. '~' .. attempt .. '~' .. stamp, grant.label, remaining)
end

local function is_chosen_value(value) return string.sub(value, 1, 4) ~= 'fl1-' end

-- Returns the stamp of an attempt with a chosen value: the millisecond at which L expires, or `@` without an expiry.
-- PEXPIRETIME needs Redis 7 and another permission. Before 7.2 the clock advances during a script, so TIME and PTTL
-- must be read within one millisecond. Returns nil if five tries fail to do that.
local function expiry_stamp()
  local before = now
  for _ = 1, 5 do
    local left, clock = call('PTTL', L), call('TIME')
    local after = clock[1] * 1000 + math.floor(clock[2] / 1000)
    if left == -1 then return '@' end
    if after == before then return '@' .. format_integer(after + left) end
    before = after
  end
end

-- Returns the fence, if the attempt with this token took the current L. Another library may have taken L since with
-- the same chosen value, which leaves the record unchanged: only the expiry distinguishes the two. Without an expiry
-- nothing does, so L then counts as the attempt's only for a release by its holder.
local function fence_of_attempt(token, holder, is_release)
  local last = last_grant()
  if not (holder and is_fixed(last, holder)) then return nil end
  local attempt, stamp = string.match(last.token, '^~%x+~([^~]*)~([^~]*)')
  if attempt ~= token then return nil end
  if not is_chosen_value(holder) or stamp == expiry_stamp() and (stamp ~= '@' or is_release) then return last.fence end
end

-- Makes the first waiter poll. It learns that the lock may end without a message, and polls often from then on.
local function wake_first_waiter()
  local head = first_live_waiter(8, {}, {})
  if head and PUSH[head.mode] then call(PUSH[head.mode][1], 'fl:c:' .. head.client, 'P ' .. L) end
end

-- Grants a lock that is free, or is offered to this token. Returns the fence, or nil and an error.
local function grant_fixed(token, expiry, value, label, is_offered)
  -- Start with a write that a full server allows: it then allows the others, too.
  if is_offered then call('ZREM', Q, token) end
  local fence, refusal = next_fence()
  if refusal then return nil, refusal end
  local grant = {fence = fence, ttl = tonumber(expiry), label = label}
  local remaining = expiry == '0' and -1 or grant.ttl
  record_fixed(grant, value, token, '', remaining)
  -- One millisecond less makes the expiry differ from that of every later SET with the same TTL.
  if is_chosen_value(value) and grant.ttl > 1 then expiry = format_integer(grant.ttl - 1) end
  if expiry == '0' then call('SET', L, value) else call('SET', L, value, 'PX', expiry) end
  if is_chosen_value(value) then record_fixed(grant, value, token, expiry_stamp() or '', remaining) end
  pcall(wake_first_waiter)
  return fence
end
