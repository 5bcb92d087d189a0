-- reclaim_batch | KEYS (L f q w h i)×1..200 [m] | ARGV end_of_pause action(extend,marker) (token ttl fence label)×1..200 [retention] | a list of reclaim's answers, and of errors
-- Renews or restores exclusive leases, or done markers.
local keys, args, count = KEYS, ARGV, math.floor(#KEYS / 6)
-- These shadow the globals, and hold one lock's keys and arguments at a time.
local KEYS, ARGV = {[7] = keys[6 * count + 1]}, {'', '', '', '0', '', args[1], args[2], args[4 * count + 3]}

local function reclaim()
--@single_request
end

local answers = {}
for i = 1, count do
  for at = 1, 6 do KEYS[at] = keys[6 * i - 6 + at] end
  ARGV[1], ARGV[2], ARGV[3], ARGV[5] = unpack(args, 4 * i - 1, 4 * i + 2)
  -- One lease's error must not fail the others.
  local ran, outcome = pcall(reclaim)
  answers[i] = ran and outcome or type(outcome) == 'table' and outcome or redis.error_reply(tostring(outcome))
end
return answers
