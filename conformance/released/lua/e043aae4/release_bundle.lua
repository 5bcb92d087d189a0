-- release_bundle | KEYS L×n q×n f×n of n different locks [m] | ARGV token×n [retention] | a list of release's answers 1 and 2; nil: ask alone
local call, keys, tokens, count = redis.call, KEYS, ARGV, math.floor(#KEYS / 3)
local WATERMARK, RETENTION = keys[3 * count + 1], tokens[count + 1]
-- These shadow the globals, and hold one lock's keys and arguments at a time.
local KEYS, ARGV = {[5] = WATERMARK}, {'', RETENTION}

local function release()
  -- A server that refuses undeclared keys fails here, before any change.
  call('EXISTS', KEYS[4])
--@single_request
end

--@retention

--@trim

local holders = call('MGET', unpack(keys, 1, count))
local nobody_waits = call('EXISTS', unpack(keys, count + 1, 2 * count)) == 0
local answers, freed = {}, {}
for i = 1, count do
  -- A lock that is not held here may be on another server, behind a proxy.
  if holders[i] ~= tokens[i] then
    answers[i] = false
  elseif nobody_waits then
    answers[i], freed[#freed + 1] = 1, keys[i]
    pcall(trim_record, keys[2 * count + i])
  else
    local queue = keys[count + i]
    KEYS[1], KEYS[2], KEYS[3], KEYS[4] = keys[i], keys[2 * count + i], queue, string.sub(queue, 1, -2) .. 'w'
    ARGV[1] = tokens[i]
    local ran, answer = pcall(release)
    answers[i] = ran and answer
  end
end
if #freed > 0 then call('DEL', unpack(freed)) end
return answers
