-- diagnose  KEYS: L  reply: the commands that this user may not run, as ACL rules name them, and behind a `!` those that
-- the server does not have in scripts. Changes nothing. For a server that refuses a script, and does not say which
-- command it is about: Redis before 7.2 where a permission is missing, and each version where a command is.
local absent = KEYS[1] .. ':fl:-'
if redis.pcall('EXISTS', absent) == 1 then return {} end
local tried = {
  {'exists', absent}, {'get', absent}, {'pttl', absent}, {'time'},
  {'hget', absent, '-'}, {'hmget', absent, '-'},
  {'zcard', absent}, {'zrange', absent, '0', '0'}, {'zrank', absent, '-'}, {'zscore', absent, '-'},
  {'del', absent}, {'hdel', absent, '-'}, {'zrem', absent, '-'},
  {'publish', 'fl:c:-', '-'}, {'pubsub|numsub', 'fl:c:-'},
  -- These have invalid arguments, so they change nothing. The server checks the permission first.
  {'set', absent, '-', 'NX', 'XX'}, {'pexpire', absent, '-'},
  {'hset', absent, '-', '-', '-'}, {'zadd', absent, '-', '-'},
}
local missing = {}
for _, try in ipairs(tried) do
  local command = {}
  for word in string.gmatch(try[1], '[^|]+') do command[#command + 1] = word end
  for i = 2, #try do command[#command + 1] = try[i] end
  local reply = redis.pcall(unpack(command))
  local refused = type(reply) == 'table' and reply.err or ''
  if string.find(refused, 'run this command', 1, true) then
    missing[#missing + 1] = try[1]
  elseif string.find(refused, 'nknown [%a ]*command called') or string.find(refused, 'not allowed from script', 1, true) then
    missing[#missing + 1] = '!' .. try[1]
  end
end
return missing
