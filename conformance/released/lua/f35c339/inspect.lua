-- inspect | KEYS L f q w h i | ARGV none | waiters, then per holder {its hash, foreign(0,1), fence or '', ttl or 0, remaining, label, slot}
local call = redis.call
local time = call('TIME')

--@common

--@shared

local holder, waiters = call('GET', L), call('ZCARD', Q)
if not holder then return {waiters} end
local function id(token) return string.sub(redis.sha1hex(token), 1, 8) end
if is_mark(holder) then
  local holders = {waiters}
  for i, entry in ipairs(call('ZRANGE', H, string.format('%.0f', now * SLOTS), '+inf', 'BYSCORE', 'LIMIT', '0', '100', 'WITHSCORES')) do
    if i % 2 == 1 then
      holders[#holders + 1] = entry
    else
      local token, score = holders[#holders], tonumber(entry)
      local fence, ttl, label = string.match(call('HGET', I, token) or '', '^(%d+) (%d+) (.*)')
      holders[#holders] =
        {id(token), 0, fence or '', tonumber(ttl) or 0, math.floor(score / SLOTS) - now, label or '', score % SLOTS}
    end
  end
  return holders
end
local last = last_grant()
if not last or last.token ~= holder then last = {fence = '', ttl = 0, label = ''} end
local foreign = string.sub(holder, 1, 4) == 'fl1-' and 0 or 1
return {waiters, {id(holder), foreign, last.fence, last.ttl, call('PTTL', L), last.label, 0}}
