-- How long the record of a lock's last grant is kept. Spliced in before the other shared files; expects `call`,
-- WATERMARK and RETENTION. WATERMARK is the optional key m, which has the greatest fence of many locks. It takes over
-- from a record that has expired. RETENTION is the optional argument with the user's own time.
local WEEK = 604800000
local is_brief = WATERMARK and not RETENTION
local retention = is_brief and 120000 or tonumber(RETENTION or WEEK)
local is_record_permanent = false

-- Returns for how many ms a fence stays ahead of the clock.
local function lead_over_clock(fence, time)
  local lead = (tonumber(fence) or 0) / 1000 - time[1] * 1000 - time[2] / 1000
  return math.min(math.max(0, math.ceil(lead)), 9007199254740)
end
