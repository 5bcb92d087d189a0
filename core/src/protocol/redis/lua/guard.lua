-- The wrapper around a script on a server that may evict keys with an expiry. It takes three further arguments, which come
-- last: the key of the ledger, that of the lock's slot if the server may be a node of a cluster, and how long the record
-- of an abandoned lease is kept.
-- While a lease is held, its record f has no expiry, and neither has h, which says when the lease ends. From these two,
-- an evicted L is rebuilt. Every release, also one without this wrapper, gives f an expiry, and so is final.
-- The ledger is a zset, f -> the lease's end. By it, sweep.lua finds the keys of the leases that nobody releases.
local RECORD_LIFE, SLOT_LEDGER, LEDGER = table.remove(ARGV), table.remove(ARGV), table.remove(ARGV)
-- Only a cluster refuses a command with keys of two slots.
if SLOT_LEDGER ~= '' and not tonumber(redis.pcall('EXISTS', LEDGER, SLOT_LEDGER)) then LEDGER = SLOT_LEDGER end
--@guard_quick

local call, SLOTS = redis.call, 1024
-- The script has `count` locks. Their keys L are `step` apart, and each f is `offset` behind its L.
local count, step, offset = --@layout

local function clock()
  local time = call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

local function side_key(F, letter) return string.sub(F, 1, -2) .. letter end

local function integer(number) return string.format('%.0f', number) end

-- Returns when the last lease in h ends; nil without that key.
local function last_end(H)
  local score = call('ZRANGE', H, '-1', '-1', 'WITHSCORES')[2]
  return score and math.floor(score / SLOTS)
end

-- Returns the record, its TTL and its token, if it is that of a lease.
local function lease_record(F)
  return string.match(call('GET', F) or '', '^(%d+ (%d+) (fl1%-%S+).*)')
end

-- Whether a program has deleted the key of a drop-in's lease, as it may with the replaced library. The 26th character of
-- such a lease's token is E to H. Only a server that has never evicted a key proves the deletion.
local function is_deleted(H)
  return string.find(string.sub(call('ZRANGE', H, '-1', '-1')[1], 26, 26), '[E-H]')
    and string.find(tostring(redis.pcall('INFO', 'stats')), '\nevicted_keys:0\r', 1, true)
end

-- Rebuilds the lock's key if it was evicted. Returns when its last lease ends, if that is recorded, and the error if the
-- server refuses the write.
local function rebuild(L, F)
  local ends = last_end(side_key(F, 'h'))
  if ends and call('EXISTS', L) == 0 and call('PTTL', F) == -1 then
    local left, _, ttl, holder = ends - clock(), lease_record(F)
    if holder and left > 0 and not is_deleted(side_key(F, 'h')) then
      -- Start with a write that a full server allows: it then allows the others, too.
      local deleted = redis.pcall('DEL', L)
      if type(deleted) == 'table' then return ends, deleted end
      call('SET', L, holder, 'PX', integer(math.min(left, ttl)))
      -- A waiter's timeout says so, as the key may have been deleted on purpose. Only a shared lock needs i otherwise.
      call('HSET', side_key(F, 'i'), 'rebuilt', holder)
      if string.sub(holder, 1, 6) ~= 'fl1-=:' then call('PEXPIRE', side_key(F, 'i'), integer(left)) end
    end
  end
  return ends
end

-- Drops what was kept for a lease that has ended.
local function forget(F)
  call('DEL', side_key(F, 'h'), side_key(F, 'i'))
  if call('PTTL', F) == -1 and lease_record(F) then call('PEXPIRE', F, RECORD_LIFE) end
  call('ZREM', LEDGER, F)
end

-- Makes f and h match L after the script. `ends_before` is the result of rebuild().
local function keep(L, F, ends_before)
  local holder = call('GET', L)
  local record, _, owner
  if holder then record, _, owner = lease_record(F) end
  local is_shared = holder and string.sub(holder, 1, 6) == 'fl1-=:'
  if holder ~= owner then
    -- Without a record, the holders of a shared lock still need h and i.
    if ends_before and not is_shared then forget(F) end
    return
  end
  local ends, H = call('PTTL', L) + clock(), side_key(F, 'h')
  -- After a step back of the clock, L is cut to its TTL. The late ends in h would rebuild it again and again, so cut those, too.
  if is_shared and (last_end(H) or 0) > ends + 1000 then
    while last_end(H) > ends do
      local last = call('ZRANGE', H, '-1', '-1', 'WITHSCORES')
      call('ZADD', H, integer(ends * SLOTS + last[2] % SLOTS), last[1])
    end
  end
  if call('PTTL', F) == -1 and math.abs(ends - (ends_before or 0)) <= 1 then return end
  -- The record loses its expiry last, so that a failure leaves no key that the ledger does not lead to.
  call('ZADD', LEDGER, integer(ends), F)
  if not is_shared then
    if ends_before then call('DEL', H) end
    if ends_before and call('PTTL', side_key(F, 'i')) == -1 then call('DEL', side_key(F, 'i')) end
    call('ZADD', H, integer(ends * SLOTS), holder)
  end
  call('SET', F, record)
end

-- The record f of each lock of the script, by its keys h and i.
local record_of = {}

-- The scripts for readers and slots give h and i an expiry. Leave it out, if the ledger accepts the lock.
local function call_without_expiry(command, key, ...)
  local F = command == 'PEXPIRE' and record_of[key]
  if F and call('PTTL', key) == -1 and type(redis.pcall('ZADD', LEDGER, integer(clock() + ...), F)) == 'number' then
    return 1
  end
  if key == nil then return call(command) end
  return call(command, key, ...)
end

local function run_guarded(redis)
--@script
end

-- The further keys are not declared. Where the server refuses them, the script runs unprotected.
local ends_before = {}
for i = 1, count do
  local at = (i - 1) * step + 1
  local F = KEYS[at + offset]
  record_of[side_key(F, 'h')], record_of[side_key(F, 'i')] = F, F
  local ran, ends, refusal = pcall(rebuild, KEYS[at], F)
  -- The script would take the lock for free, and tell its holder that the lease is gone.
  if refusal then return refusal end
  ends_before[i] = ran and ends
end
local reply = run_guarded(setmetatable({call = call_without_expiry}, {__index = redis}))
for i = 1, count do
  local at = (i - 1) * step + 1
  pcall(keep, KEYS[at], KEYS[at + offset], ends_before[i])
end
return reply
