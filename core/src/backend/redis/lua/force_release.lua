-- force_release | KEYS L f q w h i | ARGV [hash of the only holder to release] | 0 nobody held it · 1 freed · 2 handed on
local call = redis.call
local holder = call('GET', KEYS[1])
if not holder then return 0 end
local hash = redis.sha1hex(holder)
if ARGV[1] and ARGV[1] ~= string.sub(hash, 1, 8) then return 0 end
-- Data that has the lock's name by mistake is not ours to delete. Locks have a time limit or, in some
-- libraries, none but a token: as a rule one word. Our record vouches for a chosen token (fixed.lua).
if call('PTTL', KEYS[1]) == -1 and string.find(holder, '[%s{}"]')
  and not string.find(tostring(redis.pcall('GET', KEYS[2])), ' ~' .. hash, 1, true) then
  return redis.error_reply('WRONGTYPE the key looks like data')
end
local holders = {holder}
if string.sub(holder, 1, 6) == 'fl1-=:' then
  holders = call('ZRANGE', KEYS[5], 1024, '+inf', 'BYSCORE')
end
-- First, as in release.lua: whatever fails afterwards can't leave the lock held.
call('DEL', KEYS[1])
-- The holder's client is not known here, so all are notified. The token is of no use any more; another
-- library's is its own affair.
for _, token in ipairs(holders) do
  if string.sub(token, 1, 4) == 'fl1-' then redis.pcall('PUBLISH', 'fl:c:forced', 'E ' .. token) end
end

local time = call('TIME')
--@common

--@shared

return let_in() > 0 and 2 or 1
