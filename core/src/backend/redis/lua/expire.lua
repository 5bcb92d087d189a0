-- expire | KEYS L [f q w] | ARGV value action(check,touch,release,set,add) ms client number | {remaining}: -2 not held, -1 no expiry
-- Acts on the lock if L has this value. `set` with -1 ms removes the expiry. A lock that is just moving comes with L alone.
local call = redis.call
local value, action, ms, client, number = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4], ARGV[5]
if call('GET', KEYS[1]) ~= value then return {-2} end
local remaining, time = call('PTTL', KEYS[1]), call('TIME')

--@common

--@fixed

local function expire_in(left)
  if left == -1 then call('SET', L, value) else call('PEXPIRE', L, digits(math.max(left, 1))) end
  return {left}
end

local last = F and last_grant()
local is_lease = last and last.token == value
if action == 'check' then
  -- look() may cut a lease to its recorded TTL.
  return {is_lease and (remaining == -1 or remaining > last.ttl) and last.ttl or remaining}
end
-- WAIT counts only what its own connection wrote.
if action == 'touch' then return expire_in(remaining) end
if action == 'add' and remaining == -1 then return {-1} end
if action == 'release' or action == 'add' and remaining + ms <= 0 then
  call('DEL', L)
  if Q then hand_on() end
  return {0}
end

local left = action == 'add' and remaining + ms or ms
if is_lease or is_fixed(last, value) then
  local attempt, stamp = string.match(last.token, '^~%x+~([^~]*)~(.*)')
  if action == 'set' then
    -- A request from a broken connection may arrive after its client's later ones, and must not undo them.
    local last_client, last_number = string.match(stamp or '', '^(.*):(%d+)$')
    if last_client == client and tonumber(last_number) >= tonumber(number) then return {remaining} end
    stamp = client .. ':' .. number
  end
  -- A write that needs no memory: after it the server refuses none of the others.
  call('ZREM', Q, '')
  record_fixed(last, value, attempt or '', stamp or '', left)
end
return expire_in(left)
