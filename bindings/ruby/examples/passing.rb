require "fencelock"

client = Fencelock.connect
text = client.lock("export-7").synchronize { |lease| lease.detach(keep: 600) } # a secret: send it with the job

# In the worker. A second delivery raises LockLostError.
client.adopt(text, ttl: 30) { |lease| puts "writing with fencing token #{lease.fence}" }
