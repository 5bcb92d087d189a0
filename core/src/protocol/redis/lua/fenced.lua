-- fenced | KEYS L f h i for each lock, or the mark; then the commands' keys | ARGV mode(held,all,mark) fence (count word×count)… | {status reply…}
-- Runs a program's commands only for the holder. status: 0 refused, 1 done, -n if command n was the first to fail.
-- In the mode all, fence has a token for each lock, separated by spaces, and a refusal is {0 L} for the first lost lock.
-- If the server refuses writes, the reply is the server's error, so that the program's client can act on it.
-- The commands' keys are among KEYS, so that a cluster or an ACL refuses them before anything is written.
local call = redis.call

-- Returns the error, if this reply says that the server refuses writes. It does so only before a script's first write.
local function refusal_of(reply)
  if type(reply) ~= 'table' or not reply.err then return nil end
  -- Redis 6.2 puts the script's line before the error.
  local text = string.match(reply.err, '^@user_script: %d+: %-?(.-)%s*$') or reply.err
  local is_refusal = string.find(' READONLY OOM MISCONF NOREPLICAS ', ' ' .. string.match(text, '^%u*') .. ' ', 1, true)
  return is_refusal and {err = text} or nil
end

-- Returns the refusal of a write that changes nothing, if the server would also refuse one of the commands.
-- A full server refuses only those that need memory.
local function probe(...)
  local refusal, at = refusal_of(redis.pcall(...)), 3
  while refusal and at <= #ARGV do
    local refused_flag = string.sub(refusal.err, 1, 3) == 'OOM' and 'denyoom' or 'write'
    local info = redis.pcall('COMMAND', 'INFO', ARGV[at + 1])[1]
    for _, flag in ipairs(info and info[3] or {}) do
      if (flag.ok or flag) == refused_flag then return refusal end
    end
    at = at + ARGV[at] + 1
  end
end

local function now_ms()
  local time = call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

-- Whether L has the expiry that the record names. Another library may have taken L with the same chosen value, which
-- leaves the record unchanged: see fixed.lua, also for the reason to read the clock twice.
local function has_recorded_expiry(lock, record, owner)
  local recorded = string.match(owner, '~@(%d*)$')
  for _ = 1, 5 do
    local before, left = now_ms(), call('PTTL', lock)
    -- A release gives the record an expiry.
    if left == -1 then return recorded == '' and call('PTTL', record) == -1 end
    if now_ms() == before then return tonumber(recorded or '') == before + left end
  end
end

-- Returns the value that L had if the server has evicted it under a valid lease: see guard.lua.
local function evicted_holder(record, expiries)
  local holder = string.match(call('GET', record) or '', '^%d+ %d+ (fl1%-%S+)')
  if not holder or call('PTTL', record) ~= -1 then return nil end
  local score = call('ZRANGE', expiries, '-1', '-1', 'WITHSCORES')[2]
  return score and math.floor(score / 1024) > now_ms() and holder
end

local function is_held(fence, lock, record, expiries, holders)
  local holder = call('GET', lock)
  if not holder then
    -- The user may lack the permissions for this check, and is then refused as for a lost lock.
    local ran, evicted = pcall(evicted_holder, record, expiries)
    holder = ran and evicted
  end
  if not holder then return false end
  if string.sub(holder, 1, 6) ~= 'fl1-=:' then
    local recorded, owner = string.match(call('GET', record) or '', '^(%d+) %d+ (%S+)')
    if recorded ~= fence then return false end
    if owner == holder then return true end
    -- The lock may have a fixed expiry: see fixed.lua.
    return string.sub(owner, 1, 41) == '~' .. redis.sha1hex(holder)
      and (string.sub(holder, 1, 4) == 'fl1-' or has_recorded_expiry(lock, record, owner))
  end
  -- Several hold the lock: see shared.lua.
  local sharers = call('HGETALL', holders)
  for at = 1, #sharers, 2 do
    if string.match(sharers[at + 1], '^%d+') == fence then
      return math.floor(tonumber(call('ZSCORE', expiries, sharers[at]) or 0) / 1024) >= now_ms()
    end
  end
end

if ARGV[1] == 'mark' then
  local fence = ARGV[2]
  local greatest, own = tonumber(call('GET', KEYS[1]) or 0), tonumber(fence)
  if not greatest then return redis.error_reply('ERR the mark has a value that is no fencing token') end
  if own < greatest then return {0} end
  if own > greatest then
    local raised = redis.pcall('SET', KEYS[1], fence)
    if raised.err then return refusal_of(raised) or raised end
  end
else
  local at = 1
  for fence in string.gmatch(ARGV[2], '[^ ]+') do
    if not is_held(fence, unpack(KEYS, at, at + 3)) then
      -- A replica may lack the lock of a rightful holder, whose client has to learn that it is on the wrong server.
      local refusal = probe('ZREM', KEYS[3], '')
      if refusal and string.sub(refusal.err, 1, 8) == 'READONLY' then return refusal end
      return ARGV[1] == 'all' and {0, KEYS[at]} or {0}
    end
    at = at + 4
  end
  -- A call without a token has checked no lock.
  if at == 1 then return {0} end
end

-- Ask before the first of several commands. It may be one that the server allows, such as PUBLISH, or DEL on a full
-- server, which then allows all others. The mark or the record exists, so this SET changes nothing.
if #ARGV > 3 + (ARGV[3] or 0) then
  local refusal = probe('SET', KEYS[ARGV[1] == 'mark' and 1 or 2], '', 'NX', 'PX', '1')
  if refusal then return refusal end
end

local replies, count, at = {1}, 0, 3
while at <= #ARGV do
  local last = at + ARGV[at]
  local reply = redis.pcall(unpack(ARGV, at + 1, last))
  count, at = count + 1, last + 1
  -- Return an error as text, as clients differ in what they do with an error inside an array.
  if type(reply) == 'table' and reply.err then
    local refusal = refusal_of(reply)
    if refusal then return refusal end
    reply = reply.err
    if replies[1] == 1 then replies[1] = -count end
  end
  replies[count + 1] = reply or false
end
return replies
