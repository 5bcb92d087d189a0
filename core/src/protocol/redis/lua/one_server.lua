-- one_server | KEYS any key, the watermark | ARGV channel | 1 if this server has the client's subscription
return redis.call('PUBSUB', 'NUMSUB', ARGV[1])[2]
