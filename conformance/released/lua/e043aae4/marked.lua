--@title
local mark = --@mark
local function run_script()
--@script
end
local reply = run_script()
-- Fast path for the usual reply to a release, as converting a number to a string is slow.
if reply == 1 then return mark end
if type(reply) ~= 'table' then return reply .. mark end
if not reply.err then reply[#reply + 1] = mark end
return reply
