-- force_release | KEYS L f q w h i [m] | ARGV [hash of the only holder to release [retention [record]]] | 0 nobody held it · 1 freed · 2 handed on
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], ARGV[2] ~= '' and ARGV[2] or nil

--@retention

--@trim

local holder = call('GET', KEYS[1])
if not holder then return 0 end
local hash = redis.sha1hex(holder)
if ARGV[1] and ARGV[1] ~= '' and ARGV[1] ~= string.sub(hash, 1, 8) then return 0 end
-- Don't delete data that merely has the lock's name. A lock has an expiry or, in some libraries, only a one-word
-- token. A chosen token of any form is recognized by our record (fixed.lua).
if call('PTTL', KEYS[1]) == -1 and string.find(holder, '[%s{}"]')
  and not string.find(tostring(redis.pcall('GET', KEYS[2])), ' ~' .. hash, 1, true) then
  return redis.error_reply('WRONGTYPE the key looks like data')
end
local holders = {holder}
if string.sub(holder, 1, 6) == 'fl1-=:' then
  holders = call('ZRANGE', KEYS[5], 1024, '+inf', 'BYSCORE')
end
-- Delete first, as in release.lua, so that a later failure can't leave the lock held.
call('DEL', KEYS[1])
pcall(trim_record, KEYS[2])
-- The holder's client is unknown, so notify all clients. Publish only fencelock's tokens, which are useless after
-- the DEL; another library's may still be a secret.
for _, token in ipairs(holders) do
  if string.sub(token, 1, 4) == 'fl1-' then redis.pcall('PUBLISH', 'fl:c:forced', 'E ' .. token) end
end

local time = call('TIME')
--@common

--@shared

-- The record of a later grant keeps the lease from being restored in a recovery pause (reclaim.lua).
if ARGV[3] then pcall(function() record_grant(next_fence(), 0, '-', '') end) end
return try_admit_waiters() > 0 and 2 or 1
