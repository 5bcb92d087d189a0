-- release_set | KEYS L×n q×n f×n w×n [m] | ARGV token×n [retention] | a list of release's answers; nil: ask alone
-- Releases exclusive locks in their order. It fails as a whole only before it has freed a lock.
local call, keys, tokens, count = redis.call, KEYS, ARGV, math.floor(#KEYS / 4)
local WATERMARK, RETENTION = keys[4 * count + 1], tokens[count + 1]
-- These shadow the globals, and hold one lock's keys and arguments at a time.
local KEYS, ARGV = {[5] = WATERMARK}, {'', RETENTION}

local function release()
--@single_request
end

--@retention

--@trim

local answers, freed = {}, {}
local nobody_waits = call('EXISTS', unpack(keys, count + 1, 2 * count)) == 0
for i = 1, count do
  if nobody_waits and redis.pcall('GET', keys[i]) == tokens[i] then
    answers[i], freed[#freed + 1] = 1, keys[i]
    pcall(trim_record, keys[2 * count + i])
  else
    KEYS[1], KEYS[2], KEYS[3], KEYS[4] = keys[i], keys[2 * count + i], keys[count + i], keys[3 * count + i]
    ARGV[1] = tokens[i]
    local ran, answer = pcall(release)
    answers[i] = ran and answer
  end
end
if #freed > 0 then call('DEL', unpack(freed)) end
return answers
