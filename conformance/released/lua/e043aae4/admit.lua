-- admit | KEYS L f q w h i [m] | ARGV [retention] | how many more were granted the lock
-- A new shared holder calls this if its grant came from a script that ignores sharing, or ended a full batch.
local call = redis.call
local WATERMARK, RETENTION = KEYS[7], ARGV[1]

--@retention

local time = call('TIME')

--@common

--@trim

--@shared

return try_admit_waiters()
