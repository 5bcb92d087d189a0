-- Spliced in at the line `--@trim`, after retention.lua, in the scripts that free a lock.

-- Shortens the record of a lock that was just freed, as the record was to outlast the whole lease.
local function trim_record(key)
  if is_brief then return call('PEXPIRE', key, '120000') end
  local left = call('PTTL', key)
  if left == -1 or left > retention + 60000 then
    local lead = lead_over_clock(string.match(call('GET', key), '^%d+'), call('TIME'))
    call('PEXPIRE', key, string.format('%.0f', retention + lead))
  end
end
