# frozen_string_literal: true

# The jobs of test_sidekiq.rb, and the file that its Sidekiq processes load.
$LOAD_PATH.unshift(File.expand_path("../lib", __dir__))
require "logger"
require "active_job"
require "redis"
require "fencelock/sidekiq"
require "fencelock/active_job"
require "active_job/queue_adapters/sidekiq_adapter"

ActiveJob::Base.queue_adapter = :sidekiq
ActiveJob::Base.logger = Logger.new(nil)
# Rails' own hook would give ActiveJob these options.
ActiveJob::Base.include(Sidekiq::Worker::Options)
# Sidekiq 6.4 makes calls that redis-rb 4.8 warns of.
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::ERROR

# Some workers keep their locks on a separate server, which a test makes unreachable.
if ENV["LOCKS_URL"]
  SidekiqUniqueJobs.client = Fencelock.client = ENV.fetch("LOCKS_URL")
  Fencelock.logger = Logger.new(ENV.fetch("LOCKS_LOG"))
end

# A job that reports its start with its fencing token, and then ends or fails at the test's order.
module Controlled
  def perform(key, *)
    redis = Redis.new(url: ENV.fetch("REDIS_URL"))
    redis.rpush("started:#{key}", Fencelock.job_lease&.fence.to_i)
    raise IOError, "failed" if redis.blpop("order:#{key}", timeout: 120).last == "fail"
  end
end

{
  Executed: {lock: :until_executed},
  Fragile: {lock: :until_executed, retry: false},
  Executing: {lock: :until_executing},
  Expired: {lock: :until_expired, lock_ttl: 600, retry: false},
  Alone: {lock: :while_executing, on_conflict: :reject},
  Both: {lock: :until_and_while_executing, on_conflict: {client: :log, server: :reschedule}, schedule_in: 600},
  Chosen: {lock: :until_executed, lock_args_method: ->(arguments) { [arguments.first] }, lock_ttl: ->(_) { 90 }}
}.each do |name, options|
  job = Object.const_set(name, Class.new.include(Sidekiq::Worker, Controlled))
  job.sidekiq_options(options)
  # The long delay means that only the tests start a retry.
  job.sidekiq_retry_in { 600 }
end

class Wrapped < ActiveJob::Base
  include Controlled
  sidekiq_options lock: :until_executed
  retry_on IOError, wait: 600
end

class Active < ActiveJob::Base
  include Controlled
  unique :until_executed, on_conflict: :log
end

# A periodic job that reports whether it ran, and when it begins to wait for another run.
class Periodic
  include Sidekiq::Worker
  include Controlled

  def perform(key)
    redis = Redis.new(url: ENV.fetch("REDIS_URL"))
    client = Fencelock.connect(Sidekiq)
    client.define_singleton_method(:await_change) { |*given| redis.set("waiting:#{key}", 1) && super(*given) }
    redis.rpush("ran:#{key}", client.every(key, 86_400, label: "é" * 64) { super }.to_s)
  ensure
    client.close
  end
end
