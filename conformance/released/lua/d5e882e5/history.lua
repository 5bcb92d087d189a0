-- history | KEYS [memo] | ARGV pause | {the pause's end in ms by the server's clock, ms until then} · {} no history
-- Redis draws a new replication id at each start and each promotion. The memo says when this id was first seen.
-- Without the memo, a pause gets longer, never shorter.
local call, memo, pause = redis.call, KEYS[1], tonumber(ARGV[1])
-- A server may have run for a while before it took over another one's address, as a new pod does.
local SETTLED = 600000
local info, time = call('INFO', 'replication') .. call('INFO', 'server'), call('TIME')
local id, uptime = string.match(info, 'master_replid:(%x+)'), string.match(info, 'uptime_in_seconds:(%-?%d+)')
if not id or not uptime then return {} end
if not string.find(info, 'role:master', 1, true) then return redis.error_reply('READONLY it grants no locks') end
local now = time[1] * 1000 + math.floor(time[2] / 1000)
local known, since = string.match(memo and call('GET', memo) or '', '^(%x+) (%d+)$')
if known ~= id or tonumber(since) > now then
  -- The time of a promotion is not reported, so only a server that was never promoted can count from its start.
  local was_promoted = not string.find(info, 'second_repl_offset:-1', 1, true)
  since = was_promoted and now or math.min(now, now - uptime * 1000 + SETTLED)
  if memo then
    -- Start with a write that a full server allows: it then allows the other, too.
    redis.pcall('DEL', memo)
    redis.pcall('SET', memo, id .. ' ' .. string.format('%.0f', since))
  end
end
return {since + pause, math.max(0, since + pause - now)}
