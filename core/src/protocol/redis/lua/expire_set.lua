-- expire_set | KEYS L×n [q×n f×n w×n [m]] | ARGV action client number scope(all,each) (value ms limit)×n [retention] | (before answer)×n
-- Does what expire does for each lock. `before` is the time that the lock had left, as PTTL gives it. With the scope
-- `all`, no lock changes unless each has its value. While the slot migrates, there is one lock, and L is the only key.
local call, keys, args, count = redis.call, KEYS, ARGV, math.floor((#ARGV - 4) / 3)
-- These shadow the globals, and hold one lock's keys and arguments at a time.
local KEYS, ARGV = {[5] = keys[4 * count + 1]}, {'', args[1], '', args[2], args[3], '', args[3 * count + 5]}

local function expire()
--@single_request
end

local answers, is_refused = {}, false
for i = 1, args[4] == 'all' and count or 0 do
  is_refused = is_refused or call('GET', keys[i]) ~= args[3 * i + 2]
end
for i = 1, count do
  KEYS[1], KEYS[2], KEYS[3], KEYS[4] = keys[i], keys[2 * count + i], keys[count + i], keys[3 * count + i]
  ARGV[1], ARGV[3], ARGV[6] = unpack(args, 3 * i + 2, 3 * i + 4)
  answers[2 * i - 1] = is_refused and -2 or call('PTTL', keys[i])
  answers[2 * i] = is_refused and -2 or expire()[1]
end
return answers
