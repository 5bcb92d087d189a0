-- waiters | KEYS L f q w | ARGV most | time in µs, then per living waiter {its hash, label, when it joined in µs}
local call = redis.call
local Q, W, most = KEYS[3], KEYS[4], tonumber(ARGV[1])
local COUNT = {P = 'NUMSUB', S = 'SHARDNUMSUB'}
local time = call('TIME')
local now_us = time[1] * 1000000 + time[2]

-- A read-only copy of `is_client_alive` in common.lua. If the user may not count subscribers, the heartbeat
-- alone decides.
local verdicts = {}
local function is_client_alive(client, mode)
  local key = mode .. client
  if verdicts[key] == nil then
    local deadline = tonumber(string.match(call('HGET', W, '@' .. client) or '', '^%d+') or 0)
    verdicts[key] = deadline >= math.floor(now_us / 1000)
      and not (COUNT[mode] and redis.pcall('PUBSUB', COUNT[mode], 'fl:c:' .. client)[2] == 0)
  end
  return verdicts[key]
end

local waiters, from = {now_us}, 0
repeat
  local entries = call('ZRANGE', Q, from, from + most - 1, 'WITHSCORES')
  for i = 1, #entries, 2 do
    local token = entries[i]
    local client, mode, label = string.match(call('HGET', W, token) or '', '^(%S+) %d+ (%S+) ?(.*)')
    if client and is_client_alive(client, mode) then
      waiters[#waiters + 1] = {string.sub(redis.sha1hex(token), 1, 8), label, tonumber(entries[i + 1])}
      if #waiters > most then return waiters end
    end
  end
  from = from + most
until #entries < 2 * most
return waiters
