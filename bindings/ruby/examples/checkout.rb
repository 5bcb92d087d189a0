require "fencelock"
require "redis"

cart = %w[item-7 item-2 item-7]
redis = Redis.new(url: ENV.fetch("REDIS_URL"))
Fencelock.connect.lock_all(cart.uniq).with_locks(timeout: 5) do |leases|
  leases.on_lost { |reason, item| warn "#{item}: #{reason}" }
  puts "writing with fencing token #{leases.first.fence}"
  Fencelock.fenced(redis, leases).run(*cart.map { |item| ["DECR", "stock:#{item}"] })
end
