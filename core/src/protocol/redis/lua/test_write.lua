-- test_write | KEYS a key that does not exist | the code of the error with which the server refuses writes, or ''
local reply = redis.pcall('SET', KEYS[1], '', 'XX')
return type(reply) == 'table' and string.match(reply.err or '', '%u%u%u+') or ''
