-- acquire_bundle | KEYS L×n q×n f×n of n different locks [m] | ARGV token×n ttl [place [label [retention]]] | a list of acquire's answers; nil: ask alone
local call, keys, tokens, count = redis.call, KEYS, ARGV, math.floor(#KEYS / 3)
local ttl, place, label = tokens[count + 1], tokens[count + 2], tokens[count + 3]
local WATERMARK, RETENTION = keys[3 * count + 1], tokens[count + 4]
-- These shadow the globals, and hold one lock's keys and arguments at a time.
local KEYS, ARGV = {[5] = WATERMARK}, {'', ttl, place, label, RETENTION}

local function acquire()
  -- A server that refuses undeclared keys fails here, before any change.
  call('EXISTS', KEYS[4])
--@single_request
end

--@retention

local time, nobody_waits = call('TIME'), call('EXISTS', unpack(keys, count + 1, 2 * count)) == 0

-- Grants a free lock, and returns the fence. In any unusual case it returns nil, and `owner` does not hold the lock.
local function quick_grant(owner, label)
  if not call('SET', KEYS[1], owner, 'PX', ttl, 'NX') then return nil end
  --@quick
  -- The grants of a bundle have one time, and so one fence, which raises the watermark once.
  if quick then WATERMARK = nil else call('DEL', KEYS[1]) end
  return quick
end

local answers = {}
for i = 1, count do
  KEYS[1], KEYS[2] = keys[i], keys[2 * count + i]
  local ran, answer = false, false
  if nobody_waits then ran, answer = pcall(quick_grant, tokens[i], label or '') end
  if not (ran and answer) then
    local queue = keys[count + i]
    KEYS[3], KEYS[4], ARGV[1] = queue, string.sub(queue, 1, -2) .. 'w', tokens[i]
    ran, answer = pcall(acquire)
    -- On an error the client sends the request alone, so that it gets the server's usual wording.
    if not ran or type(answer) == 'table' and answer.err then answer = false end
  end
  answers[i] = answer
end
return answers
