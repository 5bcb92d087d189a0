-- expire | KEYS L [f q w [m]] | ARGV value action(check,touch,limit,release,set,replace,prolong,add) ms client number [limit [retention]] | {remaining}: -2 not held, -1 no expiry
-- Acts on the lock if L has this value. `set` with -1 ms removes the expiry. While the slot migrates, L is the only key.
local call = redis.call
local WATERMARK, RETENTION = KEYS[5], ARGV[7]

--@retention

--@trim

local value, action, ms, client, number = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4], ARGV[5]
if call('GET', KEYS[1]) ~= value then return {-2} end
local remaining, time = call('PTTL', KEYS[1]), call('TIME')

--@common

--@fixed

local function expire_in(left)
  if left == -1 then call('SET', L, value) else call('PEXPIRE', L, format_integer(math.max(left, 1))) end
  return {left}
end

local last = F and last_grant()
local is_lease = last and last.token == value
-- Every later grant has at least this fence. Its holder may choose the same value, and a late request must spare it.
local limit = F and (last and last.fence or 0) + 1 or 0
if tonumber(ARGV[6]) and limit > tonumber(ARGV[6]) then return {-2} end
if action == 'check' then
  -- cap_and_read_ttl() may cut a lease to its recorded TTL.
  return {is_lease and (remaining == -1 or remaining > last.ttl) and last.ttl or remaining}
end
-- WAIT counts only what its own connection wrote. KEEPTTL keeps the exact expiry (taken_by), but needs memory.
if action == 'touch' then return redis.pcall('SET', L, value, 'KEEPTTL').err and expire_in(remaining) or {remaining} end
if action == 'add' and remaining == -1 then return {-1} end
if action == 'add' and remaining + ms <= 0 then ms = 0 end
if action == 'replace' or action == 'prolong' then
  if remaining == -1 then return {-1} end
  if action == 'prolong' and remaining > ms then return {remaining} end
  action = 'set'
end
if action == 'limit' then
  -- The call began `ms` ago. A fence is at least the time of its grant, so a greater one may be a later holder's.
  if ms > 0 and last and tonumber(last.fence) > now_us - ms * 1000 then return {-2} end
  return {limit}
end
if action == 'release' then
  if ms > 0 and limit > ms then return {-2} end
  call('DEL', L)
  if F then
    pcall(trim_record, F)
    try_hand_over()
  end
  return {0}
end

local left = action == 'add' and remaining + ms or ms
if is_lease or is_fixed(last, value) then
  local attempt, stamp = string.match(last.token, '^~%x+~([^~]*)~([^~]*)')
  local receipts = is_lease and '' or string.match(last.token, '^%x*', 42)
  if action == 'add' and number ~= '0' then
    -- A retried addition counts once. The record keeps the last 8 receipts.
    local receipt = string.sub(redis.sha1hex(client .. ':' .. number), 1, 12)
    if string.find(receipts, receipt, 1, true) then return {remaining} end
    receipts = string.sub(receipts .. receipt, -96)
  end
  if action == 'set' then
    -- A request from a broken connection may arrive after its client's later ones, and must not undo them.
    local last_client, last_number = string.match(stamp or '', '^(.*):(%d+)$')
    if last_client == client and tonumber(last_number) >= tonumber(number) then return {remaining} end
    stamp = client .. ':' .. number
  end
  -- Start with a write that a full server allows: it then allows the others, too.
  call('ZREM', Q, '')
  if is_chosen_value(value) then
    -- fenced.lua knows such a lock by its expiry, so the record ends with the new one. If the old one is not the
    -- recorded one, another library may have taken the lock, and the recorded fence must stay refused.
    local recorded = string.match(last.token, '~(@%d*)$')
    local is_same_lock = recorded and recorded == expiry_stamp() and (remaining ~= -1 or call('PTTL', F) == -1)
    -- One millisecond less, as in acquire_fixed.lua.
    if action == 'set' and left > 1 then left = left - 1 end
    local reply = expire_in(left)
    record_fixed(last, value, attempt or '', (stamp or '') .. '~' .. (is_same_lock and expiry_stamp() or ''), left, receipts)
    return reply
  end
  record_fixed(last, value, attempt or '', stamp or '', left, receipts)
end
return expire_in(left)
