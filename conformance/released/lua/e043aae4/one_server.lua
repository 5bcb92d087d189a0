-- one_server | KEYS any key, the watermark | ARGV channel | how many of the client's connections are subscribed on this server
return redis.call('PUBSUB', 'NUMSUB', ARGV[1])[2]
