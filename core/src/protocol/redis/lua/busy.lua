-- Returns the reply to a claim that can't hold its lock now, and joins the queue if the claim has a place.
-- Spliced in at the line `--@busy`, after shared.lua. Expects `token`, `ttl`, `label` and `place`.
local holder = call('GET', L)
local sharing, theirs = sharing_mode(token), sharing_mode(holder)
if sharing and theirs and theirs ~= sharing then return {'kind', theirs} end
local remaining, foreign = cap_and_read_ttl(holder)
if theirs == 's' and is_shared_marker(holder) then
  local _, ends = holder_by_lease_end(0)
  if ends then remaining = math.max(0, math.min(remaining, ends - now)) end
end
local client, mode, window, ticket = string.match(place, '^(%S+) (%S+) (%d+) (%d+)$')
if not client then return {'busy', remaining, foreign} end
ticket = join_queue(token, ttl, label, client, mode, tonumber(window), tonumber(ticket))
if not ticket then return {'full'} end
return {'queued', call('ZRANK', Q, token), remaining, foreign, ticket}
