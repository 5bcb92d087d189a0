-- release | KEYS L f q w [m] | ARGV token [retention] | 0 not held · 1 freed · 2 handed on
local call, KEYS, ARGV = redis.call, KEYS, ARGV
if call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
local WATERMARK, RETENTION = KEYS[5], ARGV[2]

--@retention

local nobody_waits = call('EXISTS', KEYS[3]) == 0
if nobody_waits then
  call('DEL', KEYS[1])
  -- Fast path for the default retention. It returns before trim_record() is defined.
  if is_brief then
    redis.pcall('PEXPIRE', KEYS[2], '120000')
    return 1
  end
end

--@trim

if nobody_waits then
  pcall(trim_record, KEYS[2])
  return 1
end

-- Fast path: hands the lock to a live first waiter that gets messages, by overwriting the key. It takes half the
-- time of grant_to_next_waiter(), and returns nil in any unusual case, which is left to that function.
local function quick_hand_over()
  local head = call('ZRANGE', KEYS[3], 0, 0)[1]
  local client, ttl, mode, label = string.match(call('HGET', KEYS[4], head) or '', '^(%S+) (%d+) ([PS]) ?(.*)')
  local shard = mode == 'S'
  local entry = client and '@' .. client
  local deadline, count = string.match(entry and call('HGET', KEYS[4], entry) or '', '^(%d+) (%d+)$')
  if not deadline then return nil end
  local time, channel = call('TIME'), 'fl:c:' .. client
  local left = deadline - time[1] * 1000 - time[2] / 1000
  if left < 0 or left > 60000 or call('PUBSUB', shard and 'SHARDNUMSUB' or 'NUMSUB', channel)[2] == 0 then return nil end
  local owner = head
  --@quick
  if not quick then return nil end
  call('SET', KEYS[1], head, 'PX', ttl)
  call('ZREM', KEYS[3], head)
  if count == '1' then
    call('HDEL', KEYS[4], head, entry)
  else
    call('HDEL', KEYS[4], head)
    call('HSET', KEYS[4], entry, deadline .. ' ' .. count - 1)
  end
  return call(shard and 'SPUBLISH' or 'PUBLISH', channel, 'G ' .. head .. ' ' .. quick .. ' ' .. ttl .. ' ' .. KEYS[1]) > 0
end

local ran, notified = pcall(quick_hand_over)
if ran and notified then return 2 end
-- The lock is still ours, or was granted without a message. Delete it before the walk, so that a failure there
-- can't leave it held. A full server also allows this write, and after it the grant.
call('DEL', KEYS[1])
pcall(trim_record, KEYS[2])

local time = call('TIME')
--@common

return try_hand_over() and 2 or 1
