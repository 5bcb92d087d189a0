-- fenced | KEYS L f h i, or the mark; then the commands' keys | ARGV mode(held,mark) fence (count word×count)… | {status reply…}
-- Runs a program's commands only for the holder. status: 0 refused, 1 done, -n if command n was the first to fail.
-- The commands' keys are among KEYS, so that a cluster or an ACL refuses them before anything is written.
local call, fence = redis.call, ARGV[2]

if ARGV[1] == 'mark' then
  local greatest, own = tonumber(call('GET', KEYS[1]) or 0), tonumber(fence)
  if not greatest then return redis.error_reply('ERR the mark has a value that is no fencing token') end
  if own < greatest then return {0} end
  if own > greatest then call('SET', KEYS[1], fence) end
else
  local holder = call('GET', KEYS[1])
  if not holder then return {0} end
  if string.sub(holder, 1, 6) ~= 'fl1-=:' then
    local recorded, owner = string.match(call('GET', KEYS[2]) or '', '^(%d+) %d+ (%S+)')
    if recorded ~= fence or owner ~= holder then return {0} end
  else
    -- Several hold the lock: see shared.lua.
    local sharers, time, ends = call('HGETALL', KEYS[4]), call('TIME'), 0
    for at = 1, #sharers, 2 do
      if string.match(sharers[at + 1], '^%d+') == fence then
        ends = math.floor(tonumber(call('ZSCORE', KEYS[3], sharers[at]) or 0) / 1024)
        break
      end
    end
    if ends < math.floor(time[1] * 1000 + time[2] / 1000) then return {0} end
  end
end

local replies, count, at = {1}, 0, 3
while at <= #ARGV do
  local last = at + ARGV[at]
  local reply = redis.pcall(unpack(ARGV, at + 1, last))
  count, at = count + 1, last + 1
  -- Return an error as text, as clients differ in what they do with an error inside an array.
  if type(reply) == 'table' and reply.err then
    reply = reply.err
    if replies[1] == 1 then replies[1] = -count end
  end
  replies[count + 1] = reply or false
end
return replies
