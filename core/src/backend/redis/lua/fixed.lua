-- What the scripts for locks with a fixed expiry add to common.lua; put in at their line `--@fixed`.
-- In place of a token, the record of such a lock has `~<SHA-1 of L>~<attempt>~<stamp>`: the token of the attempt that
-- took the lock, and the stamp of the last request that set its expiry. The record never names the value of L, so
-- look() of no version cuts the expiry.

local function digits(number) return string.format('%.0f', number) end

-- Writes the record, and keeps it for longer than the lock, which lasts `remaining` ms.
local function record_fixed(grant, value, attempt, stamp, remaining)
  record_grant(grant.fence, digits(grant.ttl), '~' .. redis.sha1hex(value) .. '~' .. attempt .. '~' .. stamp, grant.label)
  if remaining > 0 then call('PEXPIRE', F, digits(call('PTTL', F) + remaining)) end
end

-- The fence, if the attempt with this token took the lock. The value of L can't tell: another caller may have chosen
-- the same. After the expiry that the attempt set, L may be another library's with that value.
local function taken_by(token, holder)
  local last = last_grant()
  if holder and is_fixed(last, holder) and string.match(last.token, '^~%x+~([^~]*)') == token
    and (last.ttl == 0 or now <= last.fence / 1000 + last.ttl) then
    return last.fence
  end
end

-- Has the first waiter poll. It learns that the lock may end without a message, and polls often from then on.
local function alert_head()
  local head = first_living(8, {}, {})
  if head and PUSH[head.mode] then call(PUSH[head.mode][1], 'fl:c:' .. head.client, 'P ' .. L) end
end
