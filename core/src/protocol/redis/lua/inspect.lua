-- inspect | KEYS L f q w h i | ARGV none | waiters, then per holder {its hash, foreign(0,1), fence or '', ttl or 0, remaining, label, slot, time in µs}, then 1 if guard.lua has rebuilt L
-- A listing calls this for each lock, so it avoids the shared functions: defining them would double its time.
local call = redis.call
local L, F, Q, H, I, SLOTS = KEYS[1], KEYS[2], KEYS[3], KEYS[5], KEYS[6], 1024
local holder, waiters = call('GET', L), call('ZCARD', Q)
if not holder then return {waiters} end
local time = call('TIME')
local now_us = time[1] * 1000000 + time[2]
local rebuilt = redis.pcall('HGET', I, 'rebuilt') == holder and 1 or nil
local function token_hash(token) return string.sub(redis.sha1hex(token), 1, 8) end
if string.sub(holder, 1, 6) == 'fl1-=:' then
  local holders, now = {waiters}, math.floor(now_us / 1000)
  local entries = call('ZRANGE', H, string.format('%.0f', now * SLOTS), '+inf', 'BYSCORE', 'LIMIT', '0', '100', 'WITHSCORES')
  for i = 1, #entries, 2 do
    local token, score = entries[i], tonumber(entries[i + 1])
    local fence, ttl, label = string.match(call('HGET', I, token) or '', '^(%d+) (%d+) (.*)')
    holders[#holders + 1] =
      {token_hash(token), 0, fence or '', tonumber(ttl) or 0, math.floor(score / SLOTS) - now, label or '', score % SLOTS, now_us}
  end
  holders[#holders + 1] = rebuilt
  return holders
end
local record = redis.pcall('GET', F)
local fence, ttl, token, label = string.match(type(record) == 'string' and record or '', '^(%d+) (%d+) (%S+) ?(.*)')
-- The record of a lock with a fixed expiry has the hash of its value (fixed.lua).
local is_fixed = token and string.sub(token, 1, 41) == '~' .. redis.sha1hex(holder)
if token ~= holder and not is_fixed then fence, ttl, label = '', 0, '' end
local foreign = (is_fixed or string.sub(holder, 1, 4) == 'fl1-') and 0 or 1
return {waiters, {token_hash(holder), foreign, fence, tonumber(ttl), call('PTTL', L), label, 0, now_us}, rebuilt}
