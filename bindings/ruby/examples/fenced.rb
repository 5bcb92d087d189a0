require "fencelock"
require "redis"

redis = Redis.new(url: ENV.fetch("REDIS_URL"))
Fencelock.connect.lock("invoice-17").synchronize do |lease|
  puts "writing with fencing token #{lease.fence}"
  data = Fencelock.fenced(redis, lease)
  total, = data.run(["GET", "{invoice-17}:total"])
  data.run(["SET", "{invoice-17}:total", total.to_i + 5], ["RPUSH", "{invoice-17}:log", "fee"])

  file = Fencelock::FencedFile.new("invoice-17.txt", lease)
  file.replace("#{file.read}fee\n") # read returns nil if the file is missing
end
