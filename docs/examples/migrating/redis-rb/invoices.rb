# frozen_string_literal: true

require "fencelock"
require "redis"

REDIS = Redis.new(url: ENV.fetch("REDIS_URL"), db: 2)
LOCKS = Fencelock.connect(ENV.fetch("REDIS_URL").sub(%r{/\d+\z}, "/2"))

# Adds an amount to an invoice. Without the lock, two processes would overwrite each other's sum.
def charge(invoice, amount)
  LOCKS.lock("invoice-#{invoice}").synchronize do
    REDIS.set("total-#{invoice}", REDIS.get("total-#{invoice}").to_i + amount)
  end
end
