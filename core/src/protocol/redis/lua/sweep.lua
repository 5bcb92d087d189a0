-- sweep | KEYS L | ARGV below | {leases found, may_walk(0,1), next cursor, ms until the next listed lease has ended}
-- Removes what guard.lua has kept for leases that have ended without a release. The lock's key L only leads the call to
-- its server. A ledger's key is `start`, a tag and `held:fl:w`.
local record_life = tonumber(ARGV[1]) -- How long a lease's record is kept after its end, in ms.
local start, tags = ARGV[2], ARGV[3] -- Spaces separate the tags, of which one may be empty.
local gate = ARGV[4] -- If not empty, the key that lets one client walk through all slots in each GATE_LIFE.
local cursor = ARGV[5] -- If not empty, sweep the ledgers that SCAN finds from here on, of any prefix.
-- In the server's two ledgers, a record's life depends on whether its writer had a watermark, and not on who sweeps.
local lives = {[start .. 'held:fl:w'] = tonumber(ARGV[6]), [start .. 'long:held:fl:w'] = tonumber(ARGV[7])}
local call, SLOTS, LIMIT, GATE_LIFE, WEEK = redis.call, 1024, 500, '5000', 604800000
local time = call('TIME')
local now, found = time[1] * 1000 + math.floor(time[2] / 1000), 0
local next_end = now + WEEK

local function integer(number) return string.format('%.0f', number) end

-- Begins with a write that a full server allows, unless the lease is still held.
local function forget(ledger, record, listed_end)
  local stem = string.sub(record, 1, -2)
  local score = call('ZRANGE', stem .. 'h', '-1', '-1', 'WITHSCORES')[2]
  local ends = math.max(listed_end, math.floor((score or 0) / SLOTS))
  -- A client without the guard may have renewed a shared lease.
  if ends >= now then return call('ZADD', ledger, integer(ends), record) end
  call('DEL', stem .. 'h', stem .. 'i')
  -- The record of a lock without an expiry has none either, but it has no owner token.
  if call('PTTL', record) == -1 and string.find(call('GET', record), '^%d+ %d+ fl1%-') then
    call('PEXPIRE', record, integer(math.max(1, ends + (lives[ledger] or record_life) - now)))
  end
  call('ZREM', ledger, record)
end

local function sweep(ledger)
  if call('EXISTS', ledger) == 0 then return end
  local ended = call('ZRANGE', ledger, '-inf', integer(now - 1), 'BYSCORE', 'LIMIT', '0', integer(LIMIT - found), 'WITHSCORES')
  for at = 1, #ended, 2 do
    -- The user may lack access to this lock, which must not block the sweep for the others.
    if not pcall(forget, ledger, ended[at], tonumber(ended[at + 1])) then
      call('ZADD', ledger, integer(now + record_life), ended[at])
    end
    found = found + 1
  end
  next_end = math.min(next_end, call('ZRANGE', ledger, '0', '0', 'WITHSCORES')[2] or next_end)
end

local ledgers = {}
if cursor == '' then
  for tag in string.gmatch(tags .. ' ', '(%S*) ') do ledgers[#ledgers + 1] = start .. tag .. 'held:fl:w' end
else
  -- Another prefix may have no watermark, and then needs its records for longer.
  record_life = math.max(record_life, WEEK)
  local page = call('SCAN', cursor, 'MATCH', '*fl:c:*held:fl:w', 'COUNT', '1000')
  cursor, ledgers = page[1], page[2]
end
-- A server refuses the ledgers of another node's slots, and any write while it is a replica.
local is_allowed
for _, ledger in ipairs(ledgers) do
  if found < LIMIT then is_allowed = pcall(sweep, ledger) end
end
-- A user that may not read the lock's own ledger would fill the ACL log with the others.
local may_walk = gate ~= '' and is_allowed and found < LIMIT and redis.pcall('SET', gate, '', 'PX', GATE_LIFE, 'NX')
return {found, may_walk and 1 or 0, cursor, math.max(0, next_end + 1 - now)}
