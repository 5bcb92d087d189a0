-- pause | KEYS [memo] | ARGV is_new(0,1) known_id awaited_end wanted wanted_if_empty | {the pause's end in ms by the server's clock, ms until then, id} · {} a replica
-- Begins, prolongs or ends the default recovery pause. A server has this script only once its first pause is over: until
-- then, clients send a copy with another hash. The memo is `id began ends is_empty`; an id of `-` is unknown.
if not ARGV[1] then return {} end
local try, memo = redis.pcall, KEYS[1]
local is_new, known_id, awaited_end = ARGV[1] == '1', ARGV[2], tonumber(ARGV[3])
-- A holder that retries every 100 ms is back within SHORTEST if the server is reachable for it within a second.
local SHORTEST, LONGEST, MEMO_LIFE = 1100, 10000, '31622400000'

local function text_of(reply) return type(reply) == 'string' and reply or '' end

-- The id changes at each start and each promotion. Before a promotion the replication id is left out, as it also changes
-- when the first replica connects.
local id, replication = string.match(text_of(try('INFO', 'server')), 'run_id:(%x+)'), text_of(try('INFO', 'replication'))
id = id and id .. (string.match(replication, 'master_replid:(%x+).*second_repl_offset:%d') or '') or '-'

local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local stored = memo and text_of(try('GET', memo)) or ''
local noted_id, began, ends, is_empty = string.match(stored, '^(%S+) (%d+) (%d+) ([01])$')
began, ends = tonumber(began) or 0, tonumber(ends) or 0
-- A client that has waited until the end overrules the server's clock, which may have been set back.
if ends == awaited_end or ends <= now then
  began, ends, is_empty = 0, 0, '0'
elseif began > now then
  began, ends = now, now + ends - began
end

local earlier_id = noted_id ~= '-' and noted_id or known_id
local has_changed = id ~= '-' and earlier_id ~= '-' and id ~= earlier_id
local has_paused = ends > 0 or id ~= '-' and id == noted_id
if has_changed or is_new and not has_paused then
  began, ends = now, math.max(ends, now + SHORTEST)
  if memo and not noted_id then is_empty = '1' end
end
if ends > 0 then
  local wanted = math.max(ARGV[4], is_empty == '1' and ARGV[5] or 0)
  ends = math.max(ends, math.min(now + wanted, began + LONGEST))
end

-- A client that can't see the id keeps the noted one, unless that is now in doubt.
local new_id = id == '-' and began ~= now and noted_id or id
local new = string.format('%s %.0f %.0f %s', new_id, began, ends, is_empty)
-- The memo must not be evicted: a pause would end early, and the next restart would count as an empty one.
local memory = text_of(try('INFO', 'memory'))
local may_expire = string.find(memory, 'maxmemory_policy:noeviction', 1, true) or string.find(memory, 'maxmemory:0', 1, true)
if memo and (new ~= stored or not may_expire and try('PTTL', memo) ~= -1) then
  -- Start with a write that a full server allows: it then allows the other, too.
  local deleted = try('DEL', memo)
  if type(deleted) == 'table' and string.find(deleted.err or '', 'READONLY', 1, true) then return {} end
  if may_expire then try('SET', memo, new, 'PX', MEMO_LIFE) else try('SET', memo, new) end
end
return {ends, math.max(0, ends - now), id}
