-- cancel | KEYS L f q w h i [m] | ARGV token [kept_fence [release [retention]]] | 0 nothing · 1 left the queue · 2 was held, passed on
-- With `kept_fence`, it also frees a lock with a fixed expiry that this token took, unless its fence is `kept_fence`.
-- `release` says that the lock's holder sends the request (fence_of_attempt in fixed.lua).
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], ARGV[4]

--@retention

--@trim

local time = call('TIME')

--@common

--@shared

--@fixed

local token = ARGV[1]
local holder = call('GET', L)
local left = remove_waiters({token})
local fence = tonumber(ARGV[2]) and fence_of_attempt(token, holder, ARGV[3] == 'release')
local held = holder == token or fence and fence ~= ARGV[2]
if held then
  call('DEL', L)
  -- Update the record, or a repeat of this request could free the next holder's lock with the same value.
  if fence and is_chosen_value(holder) then record_fixed(last_grant(), holder, token, '', 0) end
  pcall(trim_record, F)
elseif is_shared_marker(holder) then
  held = remove_shared_holder(token, holder)
elseif left == 1 and holder and is_fixed(last_grant(), holder) then
  pcall(wake_first_waiter)
end
-- A free lock may have been reserved for this waiter's next poll, and the waiters behind it may be able to share.
try_admit_waiters()
return held and 2 or left
