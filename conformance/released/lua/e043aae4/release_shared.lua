-- release_shared | KEYS L f q w h i [m] | ARGV token [retention] | 0 not held · 1 released · 2 handed on
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], ARGV[2]

--@retention

--@trim

local token, holder = ARGV[1], call('GET', KEYS[1])
if holder == token and call('EXISTS', KEYS[3]) == 0 then
  call('DEL', KEYS[1])
  pcall(trim_record, KEYS[2])
  return 1
end
if not holder or holder ~= token and string.sub(holder, 1, 6) ~= 'fl1-=:' then return 0 end
local time = call('TIME')

--@common

--@shared

local held = holder == token
if held then
  call('DEL', L)
  pcall(trim_record, F)
else
  held = remove_shared_holder(token, holder)
end
local count = try_admit_waiters()
return held and (count > 0 and 2 or 1) or 0
