-- release_shared_set | KEYS (L f q w h i)×n [m] | ARGV token×n [retention] | a list of release's answers; nil: ask alone
-- Releases leases of any mode in their order. An error for one lease does not affect the others.
local keys, tokens, count = KEYS, ARGV, math.floor(#KEYS / 6)
-- These shadow the globals, and hold one lease's keys and arguments at a time.
local KEYS, ARGV = {[7] = keys[6 * count + 1]}, {'', tokens[count + 1]}

local function release()
--@single_request
end

local answers = {}
for i = 1, count do
  KEYS[1], KEYS[2], KEYS[3], KEYS[4], KEYS[5], KEYS[6] = unpack(keys, 6 * i - 5, 6 * i)
  ARGV[1] = tokens[i]
  local ran, answer = pcall(release)
  answers[i] = ran and answer
end
return answers
