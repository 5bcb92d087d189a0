-- hears | KEYS a key in another slot than the channel | ARGV count publish channel | 1 · 0 the server with that key does not reach this client
-- Tests the notification of a hand-over. Behind a proxy for several servers, it may reach no subscriber.
local listeners = redis.pcall('PUBSUB', ARGV[1], ARGV[3])
if (tonumber(listeners[2]) or 0) == 0 then return 0 end
local receivers = redis.pcall(ARGV[2], ARGV[3], 'T')
return type(receivers) == 'number' and receivers > 0 and 1 or 0
