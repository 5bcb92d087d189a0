-- acquire_bundle | KEYS L×n f×n q×n w×n of n different locks | ARGV token×n ttl [place [label]] | a list of acquire's answers; nil: ask alone
local call, keys, tokens, count = redis.call, KEYS, ARGV, #KEYS / 4
local ttl, place, label = tokens[count + 1], tokens[count + 2], tokens[count + 3]
-- These stand for one lock at a time.
local KEYS, ARGV = {}, {'', ttl, place, label}

local function acquire()
--@alone
end

--@quick

local time, nobody_waits = call('TIME'), call('EXISTS', unpack(keys, 2 * count + 1, 3 * count)) == 0
local answers = {}
for i = 1, count do
  KEYS[1], KEYS[2] = keys[i], keys[count + i]
  local ran, answer = false, false
  if nobody_waits then ran, answer = pcall(quick_grant, tokens[i], ttl, label or '', time, 'NX') end
  if not (ran and answer) then
    KEYS[3], KEYS[4], ARGV[1] = keys[2 * count + i], keys[3 * count + i], tokens[i]
    ran, answer = pcall(acquire)
  end
  -- The server words an error in its own way for a request that comes alone.
  answers[i] = ran and not (type(answer) == 'table' and answer.err) and answer
end
return answers
