-- extend | KEYS (L f)×1..200 | ARGV (token ttl)×1..200 | of one lease 1 · 0 not held; of more a list of these, and of errors
local call = redis.call

local function extend(L, F, token, ttl_text)
  if call('GET', L) ~= token then return 0 end
  local ttl, record = tonumber(ttl_text), redis.pcall('GET', F)
  if type(record) ~= 'string' then record = '' end
  -- Fast path: the record already has this TTL and token (a fence has 16 digits). The key then has more time left
  -- only if the clock stepped back, and is cut to the TTL.
  local remaining = -1
  if string.find(record, ' ' .. ttl_text .. ' ' .. token .. ' ', 17, true) ~= 17 then
    remaining = call('PTTL', L)
    local fence, recorded, owner, label = string.match(record, '^(%d+) (%d+) (%S+) ?(.*)')
    recorded = tonumber(recorded)
    -- A lock with a fixed expiry may have none (fixed.lua).
    if remaining == -1 and owner and string.byte(owner) == 126 then return 1 end
    -- The recorded TTL must never be less than the key's, or cap_and_read_ttl() in common.lua would cut the lease.
    if owner == token and recorded ~= ttl and (recorded < ttl or remaining < ttl) then
      local written = redis.pcall('SET', F, fence .. ' ' .. ttl_text .. ' ' .. token .. ' ' .. label, 'KEEPTTL')
      if written.err and recorded < ttl then return written end
    end
  end
  -- Never shorten the lease, as renewals may arrive out of order. Always write, as WAIT counts only its own
  -- connection's writes.
  call('PEXPIRE', L, remaining < ttl and ttl_text or remaining)
  -- The record has to outlast the lock (keep_record in common.lua).
  if call('PTTL', F) < ttl + 120000 then call('PEXPIRE', F, ttl + 180000) end
  return 1
end

if #KEYS == 2 then return extend(KEYS[1], KEYS[2], ARGV[1], ARGV[2]) end
local extended = {}
for i = 1, #KEYS, 2 do
  -- One lease's error must not fail the others.
  local ran, outcome = pcall(extend, KEYS[i], KEYS[i + 1], ARGV[i], ARGV[i + 1])
  extended[#extended + 1] = ran and outcome or type(outcome) == 'table' and outcome or redis.error_reply(tostring(outcome))
end
return extended
