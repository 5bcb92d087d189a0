-- cancel | KEYS L f q w h i | ARGV token | 0 nothing · 1 left the queue · 2 was held, passed on
local call = redis.call
local time = call('TIME')

--@common

--@shared

local token = ARGV[1]
local holder = call('GET', L)
local left = remove({token})
local held = holder == token
if held then
  call('DEL', L)
elseif is_mark(holder) then
  held = leave(token, holder)
end
-- A lock that is free may have been kept for us, the head, until our next poll; and behind a head that leaves may be
-- some that can share.
let_in()
return held and 2 or left
