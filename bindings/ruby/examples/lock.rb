# Acquires a lock, works under it, and releases it.
require "fencelock"

client = Fencelock.connect # the URL is in FENCELOCK_URL
client.lock("invoice-17", ttl: 10).synchronize(timeout: 5) do |lease| # AcquireTimeoutError after 5 s
  puts "writing with fencing token #{lease.fence}"
  lease.check # raises LockLostError if the lease was lost
end
client.close
