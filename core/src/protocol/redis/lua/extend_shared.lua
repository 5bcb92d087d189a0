-- extend_shared | KEYS L f h i | ARGV token ttl | 1 · 0 not held
local call = redis.call
local L, F, H, I, token, ttl = KEYS[1], KEYS[2], KEYS[3], KEYS[4], ARGV[1], tonumber(ARGV[2])
local holder, score = call('GET', L), nil
local time = call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
if holder ~= token then
  if not holder or string.sub(holder, 1, 6) ~= 'fl1-=:' then return 0 end
  score = tonumber(call('ZSCORE', H, token) or nil)
  if not score or math.floor(score / 1024) < now then return 0 end
end
-- Start with a write that a full server allows: it then allows the others, too, and the lease is not lost.
call('ZREM', H, '')
local record = redis.pcall('GET', F)
local fence, recorded, owner, label = string.match(type(record) == 'string' and record or '', '^(%d+) (%d+) (%S+) ?(.*)')
recorded = tonumber(recorded)
-- The recorded TTL must never be less than the key's, or cap_and_read_ttl() in common.lua would cut the lease.
if owner == holder and recorded < ttl then
  call('SET', F, fence .. ' ' .. ARGV[2] .. ' ' .. owner .. ' ' .. label, 'KEEPTTL')
  recorded = ttl
end
if score then
  -- Never shorten the lease, as an earlier renewal may have had a longer TTL. A lease outlasts the recorded TTL
  -- only if the clock stepped back, and is then cut to that TTL.
  local old_end = math.floor(score / 1024)
  local ends = math.max(old_end, now + ttl)
  if owner == holder then ends = math.min(ends, now + recorded) end
  if ends ~= old_end then call('ZADD', H, string.format('%.0f', ends * 1024 + score % 1024), token) end
end
local remaining = call('PTTL', L)
if remaining < ttl then
  if score then call('PEXPIRE', H, ttl + 1000) end
  remaining = ttl
end
-- The labels and fences in I have to last as long as L.
if score then call('PEXPIRE', I, remaining + 1000) end
-- Always write, as WAIT counts only its own connection's writes.
call('PEXPIRE', L, remaining)
-- The record has to outlast the lock (keep_record in common.lua).
if call('PTTL', F) < remaining + 120000 then call('PEXPIRE', F, remaining + 180000) end
return 1
