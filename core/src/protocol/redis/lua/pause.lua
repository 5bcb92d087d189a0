-- pause | KEYS [memo] | ARGV below | {the pause's end in ms by the server's clock, ms until then, id} · {} writes are refused
-- Begins, prolongs or ends the recovery pause. A server has this script only once its first pause is over: until then,
-- clients send copies with other hashes. The memo is `id began ends is_empty`. An id of `-` is unknown, and `began` is
-- when the server's last pause began, or else when its id was first seen.
if not ARGV[1] then return {} end
local try, memo = redis.pcall, KEYS[1]
local evidence = ARGV[1] -- What the script cache shows since the server's start: served, begun, promoted or none.
local known_id = ARGV[2] -- The id that the client has seen last.
local awaited_end = tonumber(ARGV[3]) -- The end until which the client has waited, or 0.
local wanted, wanted_if_empty = ARGV[4], ARGV[5] -- For how many more ms the client asks.
local length = tonumber(ARGV[6]) -- The client's recovery_pause, or 0.
local reports_refusal = ARGV[7] -- Optional: whether to reply to a refused write with its error.
-- A holder that retries every 100 ms is back within SHORTEST if the server is reachable for it within a second.
local SHORTEST, LONGEST, MEMO_LIFE = 1100, 10000, '31622400000'
-- A server may have run for this long before it took over another one's address, as a new pod does.
local SETTLED = 600000

local function text_of(reply) return type(reply) == 'string' and reply or '' end

-- The id changes at each start and each promotion. Before a promotion the replication id is left out, as it also changes
-- when the first replica connects.
local info = text_of(try('INFO', 'server')) .. text_of(try('INFO', 'replication'))
local id, replication_id = string.match(info, 'run_id:(%x+)'), string.match(info, 'master_replid:(%x+)')
id = id and id .. (string.find(info, 'second_repl_offset:%d') and replication_id or '') or '-'
-- A cluster's replica refuses the memo's key, so no refused write shows its role. Its pause would only delay the redirect.
if length > 0 and not memo and string.find(info, 'role:slave', 1, true) then
  return redis.error_reply('READONLY it grants no locks')
end

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local stored = memo and text_of(try('GET', memo)) or ''
local noted_id, began, ends, is_empty = string.match(stored, '^(%S+) (%d+) (%d+) ([01])$')
began, ends = tonumber(began) or 0, tonumber(ends) or 0
-- A client that has waited until the end overrules the server's clock, which may have been set back.
if ends <= math.max(now, awaited_end) then ends, is_empty = 0, '0' end
if began > now then began, ends = now, ends > 0 and now + ends - began or 0 end

local earlier_id = noted_id ~= '-' and noted_id or known_id
local has_changed = id ~= '-' and earlier_id ~= '-' and id ~= earlier_id
-- A memo without the server's id may be from a snapshot, so it counts only with evidence from the script cache.
local has_paused = evidence == 'served' or id ~= '-' and id == noted_id
  or evidence == 'begun' and noted_id or evidence == 'promoted' and ends > 0
local begins = has_changed or not has_paused
if begins then
  ends = math.max(ends, now + SHORTEST)
  if memo and not noted_id then is_empty = '1' end
end
if begins or id ~= '-' and (id ~= noted_id or began == 0 and length > 0) then began = now end
if ends > 0 then
  ends = math.max(ends, math.min(now + math.max(wanted, is_empty == '1' and wanted_if_empty or 0), began + LONGEST))
end

-- A client that can't see the id keeps the noted one, unless that is now in doubt.
local new = string.format('%s %.0f %.0f %s', id == '-' and not begins and noted_id or id, began, ends, is_empty)
-- The memo must not be evicted: a pause would end early, and the next restart would count as an empty one.
local memory = text_of(try('INFO', 'memory'))
local may_expire = string.find(memory, 'maxmemory_policy:noeviction', 1, true) or string.find(memory, 'maxmemory:0', 1, true)
local function keep(key, value)
  if may_expire then try('SET', key, value, 'PX', MEMO_LIFE) else try('SET', key, value) end
end
if memo and (new ~= stored or not may_expire and try('PTTL', memo) ~= -1) then
  -- Start with a write that a full server allows: it then allows the other, too.
  local deleted = try('DEL', memo)
  local why = type(deleted) == 'table' and deleted.err or ''
  -- Holders can't restore their leases either, so the pause has to begin later.
  if string.find(why, 'READONLY') or string.find(why, 'NOREPLICAS') or string.find(why, 'MISCONF') then
    return reports_refusal and deleted or {}
  end
  keep(memo, new)
end

-- The client's own length is not stored, so it delays no other client.
if length > 0 and (awaited_end == 0 or id ~= known_id) then
  -- Earlier clients with recovery_pause have noted `master_replid began` in a key of their own.
  local history = memo and string.gsub(memo, 'fl:c:({%w+})pause:fl:w$', '%1history:fl:w')
  local history_id, first_seen = string.match(text_of(history and try('GET', history)), '^(%x+) (%d+)$')
  if history_id and history_id == replication_id then
    began = math.min(began, first_seen)
  elseif replication_id and string.find(stored, ' 0 0 0$') then
    -- Earlier clients without the option erase `began` whenever they connect, which would repeat this pause each time.
    keep(history, string.format('%s %.0f', replication_id, began))
  end
  -- The time of a promotion is not reported, so only a server that was never promoted can count from its start.
  local uptime = string.find(info, 'second_repl_offset:-1', 1, true) and string.match(info, 'uptime_in_seconds:(%d+)')
  if uptime then began = math.min(began, now - uptime * 1000 + SETTLED) end
  ends = math.max(ends, began + length)
end
return {ends, math.max(0, ends - now), id}
